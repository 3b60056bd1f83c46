//! The simulated worker: it runs one plan in one world and prints one line as its report.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_overlay::PlantedBug;
use holdfast_system::input::SizeLimit;
use madsim::runtime::Runtime;
use parking_lot::Mutex;

use crate::diagnosis::DiagnosisCollector;
use crate::plan::Plan;
use crate::plan::file::PlanFile;
use crate::recorder::EventRecorder;
use crate::report::{RunCounters, RunReport, exit};
use crate::scenarios;
use crate::shared_recorder::SharedRecorder;

/// Environment variable that sends the server's log to standard error.
const LOG_VARIABLE: &str = "HOLDFAST_LOG";

#[derive(Default)]
struct WorkerArguments {
    trace: bool,
    /// Print an explanation of the outcome of the run.
    print_diagnosis: bool,
    /// Write the explanation to this file as an HTML page.
    html: Option<PathBuf>,
}

/// Runs the plan from standard input. Arguments: `worker`, then `--trace`, `--account`, `--html FILE`.
pub fn main() -> ExitCode {
    let Some(arguments) = arguments() else {
        eprintln!("this is the simulated worker; run the plain holdfast-sim instead");
        return ExitCode::from(exit::CRASH);
    };
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_env(LOG_VARIABLE) {
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .without_time()
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .init();
    }
    match plan().and_then(|plan| run(plan, &arguments)) {
        Ok((report, code)) => {
            println!("{}", report.to_line());
            ExitCode::from(code)
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(exit::CRASH)
        }
    }
}

fn arguments() -> Option<WorkerArguments> {
    let mut remaining = std::env::args().skip(1);
    remaining.next().filter(|argument| argument == "worker")?;
    let mut arguments = WorkerArguments::default();
    while let Some(argument) = remaining.next() {
        match argument.as_str() {
            "--trace" => arguments.trace = true,
            "--account" => arguments.print_diagnosis = true,
            "--html" => arguments.html = Some(remaining.next()?.into()),
            _ => return None,
        }
    }
    Some(arguments)
}

fn plan() -> anyhow::Result<Plan> {
    let text = holdfast_system::input::read_text(std::io::stdin(), SizeLimit::PLAN)?;
    let plan = PlanFile::new("the worker's plan", text).plan(None, None)?;
    match plan.planted {
        Some(bug) if !plant(bug) => bail!("this worker was built without planted bugs"),
        _ => Ok(plan),
    }
}

#[cfg(feature = "planted")]
fn plant(bug: PlantedBug) -> bool {
    holdfast_cluster::planted::plant(bug.name());
    true
}

#[cfg(not(feature = "planted"))]
fn plant(_bug: PlantedBug) -> bool {
    false
}

fn run(plan: Plan, arguments: &WorkerArguments) -> anyhow::Result<(RunReport, u8)> {
    let seed = plan.seed;
    let mut recorder = EventRecorder::new(arguments.trace);
    if arguments.print_diagnosis || arguments.html.is_some() {
        recorder.diagnosis = Some(DiagnosisCollector::new(plan.clone()));
    }
    let recorder = Arc::new(SharedRecorder::new(recorder));
    let mut config = madsim::Config::default();
    config.net.send_latency = plan.network.0..plan.network.1;
    let mut runtime = Runtime::with_seed_and_config(seed, config);
    runtime.set_time_limit(plan.fault_phase + plan.recovery_timeout + Duration::from_secs(60));
    let panic_message = capture_panic_message();
    let shared = recorder.clone();
    let result = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async move {
            scenarios::run(plan, shared.clone()).await;
            shared.now()
        })
    }));
    if result.is_err() {
        // After a panic, the rest of the world cannot be shut down safely.
        std::mem::forget(runtime);
    }
    recorder.with(|recorder| {
        let crash = panic_message.lock().take().filter(|_| result.is_err());
        if let Ok(ended_at) = result {
            recorder.finish(ended_at);
        }
        let (violation, code) = match (crash, recorder.violation()) {
            (Some(panic), _) => (format!("crash: {panic}"), exit::CRASH),
            (None, None) => (String::new(), exit::OK),
            (None, Some(violation)) if violation.is_liveness => {
                (violation.to_string(), exit::LIVENESS)
            }
            (None, Some(violation)) => (violation.to_string(), exit::CORRECTNESS),
        };
        let report = RunReport {
            seed,
            trace_hash: recorder.hash().0,
            simulated_millis: recorder.ended_at().as_millis() as u64,
            cpu_millis: cpu_time().as_millis() as u64,
            counters: recorder.counters.clone(),
            coverage: coverage_counters(),
            violation,
        };
        if let Some(diagnosis) = recorder.diagnosis.take() {
            let explanation = diagnosis.into_report(&report);
            if arguments.print_diagnosis {
                print!("{}", explanation.to_text());
            }
            if let Some(path) = &arguments.html {
                std::fs::write(path, explanation.to_html())
                    .map_err(|error| anyhow!("{}: {error}", path.display()))?;
            }
        }
        Ok((report, code))
    })
}

/// Keeps the message of the last panic. Standard error gets it as well.
fn capture_panic_message() -> Arc<Mutex<Option<String>>> {
    let message = Arc::<Mutex<Option<String>>>::default();
    let previous_hook = std::panic::take_hook();
    let last = message.clone();
    std::panic::set_hook(Box::new(move |panic| {
        *last.lock() = Some(panic.to_string());
        previous_hook(panic);
    }));
    message
}

/// Real CPU time that this process has used.
fn cpu_time() -> Duration {
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(used.tv_sec as u64, used.tv_nsec as u32)
}

fn coverage_counters() -> RunCounters {
    let mut counters = RunCounters::default();
    for (name, count) in holdfast_cluster::coverage::hit_counts() {
        counters.add(name, count);
    }
    counters
}
