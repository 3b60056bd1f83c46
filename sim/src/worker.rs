//! The simulated worker: it runs one plan in one world and prints one line as its report.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::planted::PlantedBug;
use holdfast_input::SizeLimit;
use madsim::runtime::Runtime;
use parking_lot::Mutex;

use crate::diagnosis::Diagnosis;
use crate::plan::Plan;
use crate::plan::file::PlanFile;
use crate::recorder::Recorder;
use crate::report::{Counters, Report, exit};
use crate::scenarios;
use crate::shared_recorder::SharedRecorder;

/// Environment variable that sends the server's log to standard error.
const LOG_VARIABLE: &str = "HOLDFAST_LOG";

#[derive(Default)]
struct Arguments {
    trace: bool,
    /// Print an explanation of how the run came to its end.
    account: bool,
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

fn arguments() -> Option<Arguments> {
    let mut words = std::env::args().skip(1);
    words.next().filter(|word| word == "worker")?;
    let mut arguments = Arguments::default();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--trace" => arguments.trace = true,
            "--account" => arguments.account = true,
            "--html" => arguments.html = Some(words.next()?.into()),
            _ => return None,
        }
    }
    Some(arguments)
}

fn plan() -> Result<Plan, String> {
    let text = holdfast_input::read_text(std::io::stdin(), SizeLimit::PLAN)
        .map_err(|error| error.to_string())?;
    let plan = PlanFile::new("the worker's plan", text).plan(None, None)?;
    match plan.planted {
        Some(bug) if !plant(bug) => Err("this worker was built without planted bugs".to_owned()),
        _ => Ok(plan),
    }
}

#[cfg(feature = "planted")]
fn plant(bug: PlantedBug) -> bool {
    holdfast_cluster::planted::plant(bug);
    true
}

#[cfg(not(feature = "planted"))]
fn plant(_bug: PlantedBug) -> bool {
    false
}

fn run(plan: Plan, arguments: &Arguments) -> Result<(Report, u8), String> {
    let seed = plan.seed;
    let mut recorder = Recorder::new(arguments.trace);
    if arguments.account || arguments.html.is_some() {
        recorder.account = Some(Diagnosis::new(plan.clone()));
    }
    let recorder = Arc::new(SharedRecorder::new(recorder));
    let mut config = madsim::Config::default();
    config.net.send_latency = plan.network.0..plan.network.1;
    let mut runtime = Runtime::with_seed_and_config(seed, config);
    runtime.set_time_limit(plan.faulty + plan.calm + Duration::from_secs(60));
    let panicked = note_panics();
    let shared = recorder.clone();
    let ended = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async move {
            scenarios::run(plan, shared.clone()).await;
            shared.now()
        })
    }));
    if ended.is_err() {
        // After a panic, the rest of the world cannot be taken down in order.
        std::mem::forget(runtime);
    }
    recorder.with(|recorder| {
        let crash = panicked.lock().take().filter(|_| ended.is_err());
        if let Ok(ended) = ended {
            recorder.finish(ended);
        }
        let (violation, code) = match (crash, recorder.violation()) {
            (Some(panic), _) => (format!("crash: {panic}"), exit::CRASH),
            (None, None) => (String::new(), exit::OK),
            (None, Some(violation)) if violation.liveness => {
                (violation.to_string(), exit::LIVENESS)
            }
            (None, Some(violation)) => (violation.to_string(), exit::CORRECTNESS),
        };
        let report = Report {
            seed,
            hash: recorder.hash().0,
            millis: recorder.ended().as_millis() as u64,
            cpu_millis: cpu_time().as_millis() as u64,
            counters: recorder.counters.clone(),
            marks: marks(),
            violation,
        };
        if let Some(account) = recorder.account.take() {
            let story = account.tell(&report);
            if arguments.account {
                print!("{}", story.to_text());
            }
            if let Some(path) = &arguments.html {
                std::fs::write(path, story.to_html())
                    .map_err(|error| format!("{}: {error}", path.display()))?;
            }
        }
        Ok((report, code))
    })
}

/// Keeps the message of the last panic. Standard error gets it as well.
fn note_panics() -> Arc<Mutex<Option<String>>> {
    let noted = Arc::<Mutex<Option<String>>>::default();
    let before = std::panic::take_hook();
    let last = noted.clone();
    std::panic::set_hook(Box::new(move |panic| {
        *last.lock() = Some(panic.to_string());
        before(panic);
    }));
    noted
}

/// Real processor time that this process has used.
fn cpu_time() -> Duration {
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(spent.tv_sec as u64, spent.tv_nsec as u32)
}

fn marks() -> Counters {
    let mut marks = Counters::default();
    for (name, count) in holdfast_cluster::mark::reached() {
        marks.add(name, count);
    }
    marks
}
