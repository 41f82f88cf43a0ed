//! Shrinks a failing life until no step can be removed, and prints it as a golden script.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use super::life::Life;
use super::observer::Counts;
use super::plan::Plan;

thread_local! {
    /// While this is set, a panic in this thread stores its message here instead of printing it.
    static MESSAGE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `job`. If it panics, returns the location and the message as the error.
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

/// Runs the life that `plan` describes.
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
        // Removing a step may have made an earlier one removable, so repeat the last pass until it
        // removes nothing.
        if count > 1 || plan.steps.len() == length {
            count /= 2;
        }
    }
    plan
}

/// Shrinks the failing `plan`, and returns the resulting error and script.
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

/// Panics with the shrunk form of the failing `plan`. `origin` describes where the plan came from.
pub(super) fn report(origin: &str, plan: Plan) -> ! {
    let (error, script) = minimise(plan);
    panic!("{origin} {error}, which is the script\n{script}");
}
