//! From a life that fails to the shortest one that still does, as a golden script.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use super::life::Life;
use super::observer::Counts;
use super::plan::Plan;

thread_local! {
    /// While this is set, it receives the message of a panic in this thread, which is not printed.
    static MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `job`, and returns the place and the message of its panic as the error.
pub(super) fn quietly<T>(job: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| match MESSAGE.take() {
            Some(_) => MESSAGE.set(Some(panic.to_string())),
            None => print(panic),
        }));
    });
    MESSAGE.set(Some(String::new()));
    let done = panic::catch_unwind(AssertUnwindSafe(job));
    let message = MESSAGE.take();
    done.map_err(|_| message.unwrap_or_default())
}

/// Lives `plan`.
pub(super) fn live(plan: &Plan) -> Result<Counts, String> {
    let mut life = Life::new(plan.setup);
    play(&mut life, plan).map(|()| life.observer.counts)
}

fn play(life: &mut Life, plan: &Plan) -> Result<(), String> {
    quietly(|| {
        life.begin();
        plan.steps.iter().for_each(|step| life.step(step));
        life.end();
    })
}

/// Leaves out steps as long as the life still fails: first many at once, then one by one.
fn shrink(mut plan: Plan) -> Plan {
    let mut count = plan.steps.len();
    while count > 0 {
        let length = plan.steps.len();
        let mut at = 0;
        while at < plan.steps.len() {
            let mut shorter = plan.clone();
            shorter.steps.drain(at..plan.steps.len().min(at + count));
            match live(&shorter) {
                Ok(_) => at += count,
                Err(_) => plan = shorter,
            }
        }
        // What was left out last may have been what kept an earlier step.
        if count > 1 || plan.steps.len() == length {
            count /= 2;
        }
    }
    plan
}

/// Returns the error and the script of the shortest life that is part of `plan`, and fails too.
pub(super) fn minimise(plan: Plan) -> (String, String) {
    let plan = shrink(plan);
    let (mut life, limits) = (Life::new(plan.setup), plan.setup.limits);
    life.world.start_recording();
    let error = play(&mut life, &plan).expect_err("it fails each time");
    let script = format!(
        "coordinator key_waiters={} waiters={} acquires={} keys={}\n{}\n---\n",
        limits.waiters_per_key_max,
        limits.waiters_max,
        limits.acquires_in_flight_max,
        plan.setup.active_keys_max,
        life.world.recorded().join("\n"),
    );
    (format!("{error}\nafter {:?}", plan.steps), script)
}

/// Fails with the shortest life that fails like `plan`, which came from `origin`.
pub(super) fn report(origin: &str, plan: Plan) -> ! {
    let (error, script) = minimise(plan);
    panic!("{origin} {error}, which is the script\n{script}");
}
