//! The adapter for `tests/conformance/scenarios.json`, which the README beside that file describes.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use libredlock::{
    Client, ClientBuilder, Error, ErrorKind, Guard, Inspection, LastRun, Lease, Lock, Observer, RunState, TestMode,
};
use serde_json::Value;
use support::shards::Shards;
use support::{Cluster, Node, Proxy};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::{patient, soon, until};

const TABLE: &str = include_str!("../../../../tests/conformance/scenarios.json");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_crate_passes_the_shared_scenarios() {
    // Some scenarios count warnings that name no lock, and other tests cause those too.
    if support::ran_in_own_process() {
        return;
    }
    let table: Value = serde_json::from_str(TABLE).expect("JSON");
    // `tools/servers replicated` sets this variable, and names a master that has a replica.
    let has_replica = std::env::var("REDLOCK_MIN_REPLICAS").is_ok();
    let cluster = if has_replica { Cluster::given_or_start(1) } else { Cluster::start(1) };
    let (language, node) = (&table["languages"]["rust"], &cluster[0]);
    let shards = Shards::start(has_replica);
    #[cfg(feature = "tracing")]
    crate::logging::listen();
    let applies = |scenario: &&Value| {
        let needs_log = list(&scenario["steps"]).iter().any(|step| step["do"] == "logged");
        fields(&scenario["when"]).all(|(field, value)| language[field] == *value)
            && (cfg!(feature = "tracing") || !needs_log)
            && (cfg!(any(feature = "ring", feature = "aws-lc-rs")) || scenario["cluster"] != "tls")
            && scenario["cluster"].as_str().is_none_or(|kind| shards.as_ref().and_then(|it| it.url(kind)).is_some())
    };
    let scenarios: Vec<_> = list(&table["scenarios"]).iter().filter(applies).collect();
    assert!(scenarios.len() >= 30, "only {} scenarios apply", scenarios.len());
    let again_in_memory: Vec<_> =
        scenarios.iter().filter(|scenario| !has_replica && runs_in_memory(scenario)).collect();
    assert!(has_replica || again_in_memory.len() >= 15, "only {} scenarios run in memory", again_in_memory.len());
    let on_server =
        scenarios.iter().filter(|scenario| scenario["in_memory"] != "only").map(|scenario| (scenario, Some(node)));
    for (scenario, node) in on_server.chain(again_in_memory.into_iter().map(|scenario| (scenario, None))) {
        let mut server = (scenario["own_server"] == true).then(OwnServer::start);
        let own_node = server.as_mut().map(|server| Node::given(&server.read_line()));
        let mut stage = Stage::new(scenario, own_node.as_ref().or(node), shards.as_ref(), language);
        for step in steps(scenario) {
            println!("{} on {}: {step}", stage.name, stage.url);
            match &mut server {
                Some(server) if step["do"] == "server" => server.order(text(&step["order"])),
                _ => stage.perform(&step).await,
            }
        }
        stage.calls.values().filter_map(|call| call.task.as_ref()).for_each(JoinHandle::abort);
    }
}

/// The steps of a scenario, as they apply to Rust.
fn steps(scenario: &Value) -> impl Iterator<Item = Value> {
    list(&scenario["steps"]).iter().map(|step| {
        let mut step: Value =
            serde_json::from_str(&step.to_string().replace("$id", text(&scenario["id"]))).expect("JSON");
        fields(&step["except"]["rust"].clone()).for_each(|(field, value)| step[field] = value.clone());
        step
    })
}

fn runs_in_memory(scenario: &Value) -> bool {
    let is_wanted = scenario["in_memory"]
        .as_str()
        .is_none_or(|mark| mark == "only" || mark == "thorough" && support::is_thorough());
    is_wanted && scenario["round_trip_ms"].is_null() && scenario["own_server"] != true
}

pub fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

pub fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

pub fn number(value: &Value) -> u64 {
    value.as_u64().expect("a number that is not negative")
}

pub fn duration(value: &Value) -> Duration {
    Duration::from_millis(number(value))
}

/// The remaining time of a lock according to an inspection, if it is held.
pub async fn left_ms(client: &Client, name: &str) -> Option<i64> {
    let found = client.inspect(name).await.expect("an answer");
    found.holders().first()?.remaining()?.as_millis().try_into().ok()
}

#[derive(Clone, Default)]
struct Recorder {
    calls: Arc<Mutex<Vec<(String, String)>>>,
    is_broken: Arc<AtomicBool>,
}

impl Recorder {
    fn record(&self, event: &str, name: &str) {
        self.calls.lock().unwrap().push((event.to_owned(), name.to_owned()));
        assert!(!self.is_broken.load(Ordering::SeqCst), "the observer fails, as the scenario demands");
    }
}

impl Observer for Recorder {
    fn acquired(&self, name: &str, _: Duration) {
        self.record("acquired", name);
    }

    fn not_acquired(&self, name: &str, _: Duration, _: &Error) {
        self.record("not_acquired", name);
    }

    fn released(&self, name: &str, _: Duration) {
        self.record("released", name);
    }

    fn lost(&self, name: &str, _: &Error) {
        self.record("lost", name);
    }
}

/// A server that the scenario may stop.
pub struct OwnServer {
    script: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl OwnServer {
    pub fn start() -> OwnServer {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/conformance/own-server"));
        let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python");
        OwnServer { lines: BufReader::new(script.stdout.take().expect("a pipe")).lines(), script }
    }

    pub fn read_line(&mut self) -> String {
        self.lines.next().expect("the script runs").expect("text")
    }

    pub fn order(&mut self, line: &str) {
        writeln!(self.script.stdin.as_ref().expect("a pipe"), "{line}").expect("the script runs");
        assert_eq!(self.read_line(), "ok");
    }
}

impl Drop for OwnServer {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.script.wait();
    }
}

/// The fencing token of each block of a scenario, once for its beginning and once for its end.
type History = Arc<Mutex<Vec<Option<u64>>>>;

/// A call in a task of its own. Its block returns the name of the expected result, `value` or `thrown`.
struct Call {
    started: Instant,
    /// The lease of each block that was entered.
    entered: Arc<Mutex<Vec<Lease>>>,
    finish: mpsc::UnboundedSender<&'static str>,
    task: Option<JoinHandle<Result<&'static str, Error>>>,
}

impl Call {
    fn start(lock: Lock, step: &Value, history: History) -> Call {
        let (entered, (finish, finishing)) = (Arc::<Mutex<Vec<Lease>>>::default(), mpsc::unbounded_channel());
        let (leases, finishing) = (Arc::clone(&entered), Arc::new(tokio::sync::Mutex::new(finishing)));
        let (started, block_ms) = (Instant::now(), step["block_ms"].as_u64());
        let block = move |lease: Lease| {
            let (fence, finishing, history) = (lease.fence(), Arc::clone(&finishing), Arc::clone(&history));
            history.lock().unwrap().push(fence);
            leases.lock().unwrap().push(lease);
            async move {
                let output = if let Some(ms) = block_ms {
                    tokio::time::sleep(Duration::from_millis(ms)).await;
                    "value"
                } else {
                    finishing.lock().await.recv().await.unwrap_or("abandoned")
                };
                history.lock().unwrap().push(fence);
                output
            }
        };
        let task = match text(&step["form"]) {
            "block" => tokio::spawn(lock.run_with(block)),
            "lead" => tokio::spawn(lock.lead_with(block)),
            "once" => {
                let every = duration(&step["options"]["every_ms"]);
                let work =
                    move |lease| async move { Some(block(lease).await).filter(|&end| end == "value").ok_or("thrown") };
                tokio::spawn(async move {
                    let ran = lock.once_with(every, work).await?;
                    Ok(ran.map_or_else(|thrown| thrown, |value| value.unwrap_or("skipped")))
                })
            }
            "skip" => tokio::spawn(async move {
                let Some(guard) = lock.if_free().await? else { return Ok("skipped") };
                let output = block(guard.lease().clone()).await;
                guard.unlock().await.map(|()| output)
            }),
            other => panic!("unknown form {other}"),
        };
        Call { started, entered, finish, task: Some(task) }
    }

    fn times(&self) -> u64 {
        self.entered.lock().unwrap().len() as u64
    }

    async fn perform(&mut self, step: &Value) {
        match text(&step["do"]) {
            "entered" => until("the block is entered", || self.times() == number(&step["times"])).await,
            "pending" => {
                tokio::time::sleep(duration(&step["ms"])).await;
                assert!(self.times() == 0 && self.task.as_ref().is_some_and(|task| !task.is_finished()));
            }
            "told" => {
                let lease = self.entered.lock().unwrap().last().cloned().expect("a block");
                let why = soon(lease.lost()).await;
                assert_eq!(lease.check().map_err(|error| error.kind()), Err(why.kind()));
                assert!(step["is"].is_null() || step["is"] == result_of(&why), "{why}");
                if let Some(left_ms) = step["left_ms"].as_u64() {
                    assert!((1..=left_ms.into()).contains(&lease.remaining().as_millis()), "{lease:?}");
                }
            }
            "elapsed" => {
                let passed = self.started.elapsed();
                assert!((duration(&step["min_ms"])..=duration(&step["max_ms"])).contains(&passed), "{passed:?}");
            }
            "finish" if step["by"] == "shutdown" => self.task.as_ref().expect("a call").abort(),
            "finish" => self.finish.send(if step["by"] == "return" { "value" } else { "thrown" }).expect("a block"),
            "result" => {
                let result = soon(self.task.take().expect("a call")).await.expect("no panic");
                let message = result.as_ref().err().map(Error::to_string).unwrap_or_default();
                let found = result.unwrap_or_else(|error| result_of(&error));
                assert_eq!(found, step["is"], "{message}");
                assert!(message.contains(step["message"].as_str().unwrap_or_default()), "{message}");
            }
            other => panic!("unknown step {other}"),
        }
    }
}

fn result_of(error: &Error) -> &'static str {
    match error.kind() {
        ErrorKind::NotAcquired => "not_acquired",
        ErrorKind::Lost => "lost",
        ErrorKind::Closed => "closed",
        ErrorKind::Config => "config",
        ErrorKind::Invalid => "invalid",
        ErrorKind::Unknown => "unknown",
        ErrorKind::RunFailed => "run_failed",
        ErrorKind::RunMissed => "run_missed",
        _ => "another error",
    }
}

/// Checks what a step `inspect` says about the last run and the age.
fn check_run_and_age(found: &Inspection, step: &Value) {
    let run = found.last_run();
    if let Some(expected) = step["last_run"].as_str() {
        assert_eq!(run.map_or("none".to_owned(), |run| format!("{:?}", run.state()).to_lowercase()), expected);
        if let Some(run) = run {
            assert!(run.began().is_some(), "{run:?}");
            assert_eq!(run.ended().is_none(), matches!(run.state(), RunState::Running | RunState::Lost), "{run:?}");
            assert!(step["run_holder"].is_null() || step["run_holder"].as_str() == run.holder(), "{run:?}");
        }
    }
    if let Some(has_success) = step["has_success"].as_bool() {
        assert_eq!(run.and_then(LastRun::last_success).is_some(), has_success, "{run:?}");
    }
    if let Some(has_age) = step["has_age"].as_bool() {
        assert_eq!(found.age().is_some(), has_age);
        assert!(found.holders().iter().all(|holder| holder.age().is_some() == has_age));
    }
}

/// How many warnings of this process match a step `logged` of the scenario `id`.
#[cfg(feature = "tracing")]
fn warnings(step: &Value, id: &str) -> usize {
    let name = step["name"].as_str().unwrap_or(id);
    let field = if name.is_empty() { String::new() } else { format!("lock={name:?}") };
    crate::logging::count(&["WARN", &field, text(&step["message"])])
}

/// The clients `main` and `other`.
fn clients(builder: ClientBuilder, recorder: &Recorder) -> [Client; 2] {
    [builder.clone().observer(recorder.clone()), builder.label("web-3:812")].map(|one| one.build().expect("a client"))
}

/// The state of one scenario.
struct Stage<'a> {
    name: &'a str,
    /// `None`: the scenario runs in memory.
    node: Option<&'a Node>,
    /// Takes the place of `node` if the scenario runs on a cluster.
    shards: Option<&'a Shards>,
    url: String,
    proxy: Option<Proxy>,
    language: &'a Value,
    main: Client,
    other: Client,
    recorder: Recorder,
    calls: HashMap<String, Call>,
    history: History,
    /// How often the warning of each step `logged` had been written before the scenario began.
    #[cfg(feature = "tracing")]
    earlier: HashMap<String, usize>,
    guard: Option<Guard>,
}

impl<'a> Stage<'a> {
    fn new(scenario: &'a Value, node: Option<&'a Node>, shards: Option<&'a Shards>, language: &'a Value) -> Stage<'a> {
        let (name, recorder) = (text(&scenario["id"]), Recorder::default());
        let shards = shards.filter(|_| !scenario["cluster"].is_null());
        let url = match shards {
            Some(shards) => shards.url(text(&scenario["cluster"])).expect("the scenario applies"),
            None => node.map_or_else(|| format!("memory://per-process/{name}"), Node::url),
        };
        let proxy = scenario["round_trip_ms"].as_u64().map(|round_trip_ms| {
            let proxy = Proxy::to(node.expect("a server").port());
            proxy.delay(round_trip_ms / 2);
            proxy
        });
        let mut builder = match &proxy {
            Some(proxy) => Client::builder().server(proxy.url()),
            None if scenario["own_server"] == true => Client::builder().server(&url),
            None => patient().server(url.clone() + scenario["url_query"].as_str().unwrap_or_default()),
        };
        if !scenario["close_timeout_ms"].is_null() {
            builder = builder.close_timeout(duration(&scenario["close_timeout_ms"]));
        }
        let [main, other] = clients(builder, &recorder);
        Stage {
            name,
            node,
            shards,
            url,
            proxy,
            language,
            main,
            other,
            recorder,
            calls: HashMap::new(),
            history: History::default(),
            #[cfg(feature = "tracing")]
            earlier: (steps(scenario).filter(|step| step["do"] == "logged"))
                .map(|step| (step.to_string(), warnings(&step, name)))
                .collect(),
            guard: None,
        }
    }

    fn lock(&self, step: &Value) -> Lock {
        let client = if step["client"] == "other" { &self.other } else { &self.main };
        let lock = match &step["options"]["name"] {
            Value::Array(names) => names[1..].iter().map(text).fold(client.lock(text(&names[0])), Lock::and),
            name => client.lock(name.as_str().unwrap_or(self.name)),
        };
        fields(&step["options"]).fold(lock, |lock, (option, value)| match &**option {
            "name" | "every_ms" => lock,
            "resume" if value == true => lock.resume(),
            "retry_failed" if value == true => lock.retry_failed(),
            "no_takeover" if value == true => lock.no_takeover(),
            "on_change" if value == "record" => lock,
            "ttl_ms" => lock.ttl(duration(value)),
            "wait_ms" => lock.wait(duration(value)),
            "min_hold_ms" => lock.min_hold(duration(value)),
            "wait_forever" if value == true => lock.wait(Duration::MAX),
            "max_hold_ms" => lock.max_hold(duration(value)),
            "limit" => lock.limit(number(value)),
            "auto_extend" => lock.auto_extend(value == true),
            "shared" if value == true => lock.shared(),
            "fence" if value == true => lock.fenced(),
            other => panic!("unknown option {other}"),
        })
    }

    fn server_of(&self, key: &str) -> Option<&Node> {
        self.shards.map(|shards| shards.master_of(key)).or(self.node)
    }

    /// The remaining time of a key, if it exists. A node in memory takes no commands, so the other client stands in.
    async fn left_ms(&self, key: &str) -> Option<i64> {
        let Some(node) = self.server_of(key) else { return left_ms(&self.other, key).await };
        Some(node.pttl_ms(key)).filter(|&left_ms| left_ms != -2)
    }

    async fn delete(&self, key: &str) {
        if let Some(node) = self.server_of(key) {
            return assert_eq!(node.cli(&["DEL", key]), "1");
        }
        let found = self.other.inspect(key).await.expect("an answer");
        self.other.unlock_token(key, found.holders()[0].token()).await.expect("a release");
    }

    async fn perform(&mut self, step: &Value) {
        let key = step["name"].as_str().unwrap_or(self.name);
        match text(&step["do"]) {
            "start" => {
                let call = Call::start(self.lock(step), step, Arc::clone(&self.history));
                self.calls.insert(text(&step["call"]).to_owned(), call);
            }
            "terms" => {
                let history = self.history.lock().unwrap();
                let terms: Vec<_> = history.chunk_by(PartialEq::eq).collect();
                assert_eq!(terms.len() as u64, number(&step["count"]), "{history:?}");
                assert!(terms.iter().all(|term| term.len() == 2), "{history:?}");
                assert!(history.is_sorted() && history[0] > Some(0), "{history:?}");
            }
            "acquire" => self.guard = Some(soon(self.lock(step)).await.expect("a lock")),
            "fill" => {
                for _ in 0..number(&step["options"]["limit"]) {
                    drop(soon(self.lock(step)).await.expect("a permit").detach());
                }
            }
            "lease" => match (text(&step["action"]), self.guard.take().expect("a guard")) {
                ("release", guard) => guard.unlock().await.expect("a release"),
                ("detach", guard) => drop(guard.detach()),
                ("drop_min_hold", guard) => self.guard.insert(guard).drop_min_hold(),
                ("unlock_token", guard) => {
                    self.other.unlock_token(key, self.guard.insert(guard).token()).await.expect("a release");
                }
                (other, _) => panic!("unknown action {other}"),
            },
            "close" => {
                drop(self.guard.take_if(|_| step["drops_guard"] == true));
                let closed = soon(self.main.close()).await;
                let found = closed.as_ref().map_or_else(result_of, |()| "value");
                assert_eq!(found, step["is"].as_str().unwrap_or("value"), "{closed:?}");
            }
            "force_unlock" => {
                let result = match step["any_token"].as_bool() {
                    Some(true) => self.main.force_unlock_any_token(key).await,
                    _ => self.main.force_unlock(key).await,
                };
                match result {
                    Ok(removed) => assert_eq!(step["holders"], removed),
                    Err(error) => assert_eq!(step["is"], result_of(&error), "{error}"),
                }
            }
            "inspect" => {
                let found = self.main.inspect(self.name).await.expect("answers");
                assert!(step["held"].is_null() || step["held"] == found.is_held(), "{found:?}");
                check_run_and_age(&found, step);
                assert!(step["holders"].is_null() || step["holders"] == found.holders().len(), "{found:?}");
            }
            "key" if step["is"] == "held" => assert!(self.left_ms(key).await.is_some()),
            "key" => {
                let gone = async {
                    while self.left_ms(key).await.is_some() {
                        tokio::time::sleep(Duration::from_millis(2)).await;
                    }
                };
                soon(gone).await;
            }
            "key_ttl" => {
                let ttl_ms = step["default"].as_str().map_or(0, |field| number(&self.language[field]).cast_signed());
                let left_ms = self.left_ms(key).await.expect("a key");
                assert!((ttl_ms / 3 + 1..=step["max_ms"].as_i64().unwrap_or(ttl_ms)).contains(&left_ms), "{left_ms}");
            }
            "delete_key" => self.delete(key).await,
            "reset_memory" => {
                let failure = libredlock::reset_memory(Some(&self.url)).err().map(|error| error.kind());
                assert_eq!(failure, (step["is"] == "invalid").then_some(ErrorKind::Invalid));
            }
            "advance_memory" => {
                let result = libredlock::advance_memory(duration(&step["ms"]), Some(&self.url));
                assert_eq!(
                    result.err().map(|error| error.kind()),
                    (step["is"] == "invalid").then_some(ErrorKind::Invalid)
                );
            }
            "pause" => self.proxy.as_ref().expect("a proxy").pause(number(&step["ms"])),
            "sleep" => tokio::time::sleep(duration(&step["ms"])).await,
            "test_mode" => {
                let mode = if step["mode"] == "bypass" { TestMode::Bypass } else { TestMode::Fail };
                [self.main, self.other] = clients(patient().server(&self.url).test_mode(mode), &self.recorder);
            }
            "lose" => self.main.lose_lock(self.name).expect("a holder"),
            #[cfg(feature = "tracing")]
            "logged" => {
                let count = || (warnings(step, self.name) - self.earlier[&step.to_string()]) as u64;
                until("the warning is logged", || count() >= step["times"].as_u64().unwrap_or(1)).await;
                assert!(step["times"].is_null() || step["times"] == count());
            }
            "break_observer" => self.recorder.is_broken.store(true, Ordering::SeqCst),
            "observed" => {
                let events = list(&step["events"]);
                let expected: Vec<_> =
                    events.iter().map(|event| (text(event).to_owned(), self.name.to_owned())).collect();
                until("the observer is called", || self.recorder.calls.lock().unwrap().len() >= expected.len()).await;
                assert_eq!(*self.recorder.calls.lock().unwrap(), expected);
            }
            _ => self.calls.get_mut(text(&step["call"])).expect("a call that has started").perform(step).await,
        }
    }
}
