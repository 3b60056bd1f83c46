<#
.SYNOPSIS
Tests how this machine's SMB client gets through each fault of `holdfast dev`, and writes a report.
.DESCRIPTION
docs/client-kit.md explains the results.
.PARAMETER Directory
Where the share of `holdfast dev --listen ADDRESS` is mapped.
.PARAMETER Url
The address that it has printed after "watch".
.PARAMETER Faults
Only these faults, separated by commas.
.PARAMETER On
The request with which faults begin.
.EXAMPLE
powershell -ExecutionPolicy Bypass -File failover-kit.ps1 Z:\ http://192.0.2.7:4452/TOKEN/
#>
param(
    [Parameter(Mandatory)] [string] $Directory,
    [Parameter(Mandatory)] [string] $Url,
    [string[]] $Faults,
    [string] $On = 'write',
    [string] $Report = 'holdfast-report.txt'
)
$ErrorActionPreference = 'Stop'
$ProgressPreference = 'SilentlyContinue'
$ListedFiles = 100
$Top = "holdfast-kit-$(Get-Date -Format yyyyMMdd-HHmmss)-$PID"

function Write-Report([string] $Line) {
    Write-Host $Line
    Add-Content -LiteralPath $Report -Value $Line
}

function Invoke-Control([string] $Method, [string] $Route) {
    Invoke-RestMethod -Method $Method -Uri "$($Url.TrimEnd('/'))/$Route" -TimeoutSec 120
}

function Get-SharePath([string] $Name) { [IO.Path]::Combine([string[]](@($Directory) + $Name.Split('/'))) }
function Get-Bytes([string] $Text) { , [Text.Encoding]::ASCII.GetBytes($Text) }
function Get-Reason($Failure) { $Failure.Exception.GetBaseException().Message }

function Write-Synced([IO.FileStream] $Stream, [byte[]] $Data) {
    $Stream.Write($Data, 0, $Data.Length)
    $Stream.Flush($true)
}

function Save-File([string] $Name, [byte[]] $Data) {
    # On Linux, .NET does not report that a flush has failed.
    $options = if ($IsLinux) { 'WriteThrough' } else { 'None' }
    $stream = [IO.File]::Create((Get-SharePath $Name), 4096, [IO.FileOptions] $options)
    try { Write-Synced $stream $Data } finally { $stream.Dispose() }
}

# Asks the server, because the client may answer from its cache.
function Test-Content([string] $Name, [byte[]] $Data) {
    $hash = [BitConverter]::ToString([Security.Cryptography.SHA256]::Create().ComputeHash($Data)).Replace('-', '')
    try { (Invoke-Control GET "file?path=$Name").sha256 -eq $hash } catch { $false }
}

# The server's ids of the handles that a connected client has.
function Get-Handles([string] $Name) {
    (Invoke-Control GET "file?path=$Name").opens | Where-Object node | ForEach-Object id
}

# A step that reports its failure is an error, which is right only if the disk is full.
function Invoke-Step($Round, [string] $Step, [scriptblock] $Action) {
    try { $null = & $Action; return $true } catch { $reason = Get-Reason $_ }
    if ($Round.Fault -eq 'disk-full') { $Round.Notes += "$Step failed and said so" } else { $Round.Problems += "${Step}: ERROR $reason" }
    $false
}

# On Linux, .NET takes a lock in place of a share mode, which only another process can test.
function Test-Locked([string] $Name) {
    if ($IsLinux) {
        flock --nonblock (Get-SharePath $Name) true 2>$null
        return $LASTEXITCODE -ne 0
    }
    try { [IO.File]::Open((Get-SharePath $Name), 'Open', 'ReadWrite', 'None').Dispose(); $false } catch [IO.IOException] { $true }
}

# A client may open the file again without telling its program. The lock was then free for others meanwhile.
function Test-HeldFile($Round, [IO.FileStream] $Held, [string] $Name, [array] $Handles) {
    $lost = $null
    try { Write-Synced $Held (Get-Bytes "after`n") } catch { $lost = "writing fails: $(Get-Reason $_)" }
    if (-not $lost -and -not (Get-Handles $Name | Where-Object { $_ -in $Handles })) { $lost = 'the program was not told' }
    if (-not $lost) {
        if (-not (Test-Content $Name (Get-Bytes "before`nafter`n"))) { $Round.Problems += 'lock: WRONG DATA' }
        if (-not (Test-Locked $Name)) { $Round.Problems += 'lock: NOT HELD' }
    }
    if ($Round.Fault -ne 'handle-gone') {
        if ($lost) { $Round.Problems += "lock: HANDLE LOST ($lost)" }
    } elseif ($lost) {
        $Round.Notes += "HANDLE LOST, as this fault intends ($lost)"
    } elseif ($Round.HasCome) {
        $Round.Problems += 'the kit has not noticed the loss of the handle'
    }
}

# Returns 'passed', 'FAILED' or 'skipped'.
function Test-Fault([string] $Fault, [byte[]] $Data) {
    $clock = [Diagnostics.Stopwatch]::StartNew()
    $round = @{ Fault = $Fault; Problems = @(); Notes = @(); HasCome = $false; Listed = 0 }
    $work = "$Top/$Fault"
    $old, $new = (Get-Bytes 'old version'), (Get-Bytes 'new version')
    $null = [IO.Directory]::CreateDirectory((Get-SharePath $work))
    Save-File "$work/document" $old
    # Locked by its share mode, as Office locks a document. Without a buffer, closing it writes nothing.
    $held = [IO.FileStream]::new((Get-SharePath "$work/held"), 'Create', 'ReadWrite', 'None', 1)
    try {
        Write-Synced $held (Get-Bytes "before`n")
        $handles = @(Get-Handles "$work/held")
        $moment = if ($Fault -like 'break-*') { 'break' } else { $On }
        $null = Invoke-Control POST "faults/${Fault}?on=$moment"
        $isCopied = Invoke-Step $round copy { Save-File "$work/copy" $Data }
        $isSaved = Invoke-Step $round save {
            Save-File "$work/document.new" $new
            [IO.File]::Replace((Get-SharePath "$work/document.new"), (Get-SharePath "$work/document"), [NullString]::Value)
        }
        $isListed = Invoke-Step $round listing { $round.Listed = [IO.Directory]::GetFiles((Get-SharePath "$Top/listed")).Count }
        $round.HasCome = -not (Invoke-Control POST heal).cancelled_faults
        $null = Invoke-Control GET wait

        if ($isCopied -and -not (Test-Content "$work/copy" $Data)) { $round.Problems += 'copy: WRONG DATA' }
        if (-not (Test-Content "$work/document" $new) -and ($isSaved -or -not (Test-Content "$work/document" $old))) {
            $round.Problems += 'save: WRONG DATA'
        }
        if ($isListed -and $round.Listed -ne $ListedFiles) { $round.Problems += 'listing: INCOMPLETE' }
        Test-HeldFile $round $held "$work/held" $handles
    } finally {
        $held.Dispose()
    }

    $verdict = if ($round.Problems) { 'FAILED' } elseif ($round.HasCome) { 'passed' } else { 'skipped' }
    if ($verdict -eq 'skipped') { $round.Notes += 'the client gave no occasion for it' }
    $result = (@($verdict) + $round.Problems + $round.Notes) -join '; '
    Write-Report ('{0,-16} {1,3:0} s  {2}' -f $Fault, $clock.Elapsed.TotalSeconds, $result)
    $verdict
}

Set-Content -LiteralPath $Report -Value @()
try {
    # .NET does not know the working directory of PowerShell.
    $Directory = (Resolve-Path -LiteralPath $Directory).ProviderPath
    Write-Report "Holdfast client kit, $([DateTime]::UtcNow.ToString('u')); faults begin with: $On"
    Write-Report "Client: $([Environment]::OSVersion.VersionString), PowerShell $($PSVersionTable.PSVersion)"
    Write-Report "Server: Holdfast $((Invoke-Control GET cluster).version)"
    $Faults = if ($Faults) { $Faults -split ',' } else { (Invoke-Control GET faults).faults.name }

    $data = [byte[]]::new(4MB)
    [Random]::new().NextBytes($data)
    $null = [IO.Directory]::CreateDirectory((Get-SharePath "$Top/listed"))
    foreach ($number in 1..$ListedFiles) { [IO.File]::Create((Get-SharePath "$Top/listed/file$number")).Dispose() }
    if (-not (Test-Content "$Top/listed/file1" @())) { throw "$Directory is not the top directory of the cluster's share" }

    $verdicts = @(foreach ($fault in $Faults) { Test-Fault $fault $data })
    $passed, $failed, $skipped = 'passed', 'FAILED', 'skipped' | ForEach-Object { @($verdicts -eq $_).Count }
    Write-Report "$passed passed, $failed failed, $skipped skipped"
    $events = (Invoke-Control GET events).events | ForEach-Object { ConvertTo-Json -Compress $_ }
    Add-Content -LiteralPath $Report -Value (@('What the cluster saw:') + $events)
} catch {
    Write-Report "The kit cannot go on: $(Get-Reason $_) $($_.ErrorDetails)"
    exit 2
}
try { [IO.Directory]::Delete((Get-SharePath $Top), $true) } catch { Write-Warning "$(Get-SharePath $Top) remains. Delete it later." }
Write-Host "The report is in $Report."
if ($failed) { exit 1 }
if (-not $passed) { exit 3 }
exit 0
