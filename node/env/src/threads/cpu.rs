//! Measures the CPU time of a computation, and starts the threads that help with it.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A metered thread pays after this long. Other threads wait about as long for its core.
const STEP: Duration = Duration::from_micros(200);
/// The same for a thread that only gives way. Many of them take turns, and each turn costs caches.
const TURN: Duration = Duration::from_millis(1);

/// Takes the CPU time that the thread has used since the last call. It may sleep.
pub type Pay = Arc<dyn Fn(Duration) + Send + Sync>;

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
    static COUNTED: RefCell<Option<CpuTime>> = const { RefCell::new(None) };
}

/// The CPU time of some computations and their helpers. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct CpuTime(Arc<Mutex<Computations>>);

#[derive(Debug, Default)]
struct Computations {
    ended: Duration,
    /// The CPU clock of each thread that is computing, and its time when the thread began.
    running: Vec<(libc::clockid_t, Duration)>,
}

/// Ends a computation when it is dropped, also after a panic.
struct Counting {
    clock: Option<libc::clockid_t>,
    began: Duration,
}

impl CpuTime {
    /// Runs `work` and adds its time, unless this thread is being counted already.
    pub fn count<T>(&self, work: impl FnOnce() -> T) -> T {
        let _counting = COUNTED.with_borrow(Option::is_none).then(|| {
            COUNTED.set(Some(self.clone()));
            let (clock, began) = (shared_clock(), thread_cpu_time());
            self.0.lock().running.extend(clock.map(|clock| (clock, began)));
            Counting { clock, began }
        });
        work()
    }

    /// Includes the computations that are running, since the worst queries never finish theirs.
    pub fn get(&self) -> Duration {
        let all = self.0.lock();
        let running = all.running.iter().map(|(clock, began)| read(*clock).saturating_sub(*began));
        all.ended + running.sum::<Duration>()
    }
}

impl Drop for Counting {
    fn drop(&mut self) {
        if let Some(counted) = COUNTED.take() {
            let mut all = counted.0.lock();
            all.running.retain(|(clock, _)| Some(*clock) != self.clock);
            all.ended += thread_cpu_time().saturating_sub(self.began);
        }
    }
}

struct Meter {
    pay: Pay,
    helpers_max: usize,
    /// The CPU time of the thread when it last paid.
    paid: Duration,
    step: Duration,
    next_at: Instant,
}

/// Runs `work`. This thread and its helpers pay at throttle points, and at their end.
pub fn metered<T>(pay: Pay, helpers_max: usize, work: impl FnOnce() -> T) -> T {
    in_steps(STEP, pay, helpers_max, work)
}

/// Runs `work` without helpers, and lets other threads run first at throttle points.
pub fn giving_way<T>(work: impl FnOnce() -> T) -> T {
    in_steps(TURN, Arc::new(give_way), 0, work)
}

fn in_steps<T>(step: Duration, pay: Pay, helpers_max: usize, work: impl FnOnce() -> T) -> T {
    let next_at = Instant::now() + step;
    METER.set(Some(Meter { pay, helpers_max, paid: thread_cpu_time(), step, next_at }));
    proto::throttle::set_hook(Some(pay_if_due));
    let _metering = Metering;
    work()
}

/// Removes the meter, also after a panic: the thread works for other tenants next.
struct Metering;

impl Drop for Metering {
    fn drop(&mut self) {
        proto::throttle::set_hook(None);
        if let Some(mut meter) = METER.take() {
            meter.settle();
        }
    }
}

impl Meter {
    fn settle(&mut self) {
        let before = std::mem::replace(&mut self.paid, thread_cpu_time());
        (self.pay)(self.paid.saturating_sub(before));
        self.next_at = Instant::now() + self.step;
    }
}

fn pay_if_due() {
    METER.with_borrow_mut(|meter| {
        if let Some(meter) = meter.as_mut().filter(|meter| meter.next_at <= Instant::now()) {
            meter.settle();
        }
    });
}

fn thread_cpu_time() -> Duration {
    read(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// The clock by which other threads read the CPU time of this one, while it exists.
#[cfg(target_os = "linux")]
fn shared_clock() -> Option<libc::clockid_t> {
    let mut clock = 0;
    // SAFETY: the thread exists, and the pointer is valid for the write.
    (unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &mut clock) } == 0).then_some(clock)
}

#[cfg(not(target_os = "linux"))]
fn shared_clock() -> Option<libc::clockid_t> {
    None
}

fn read(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for the write.
    unsafe { libc::clock_gettime(clock, &mut time) };
    // libfaketime also shifts the clocks of other threads, even below zero.
    Duration::new(time.tv_sec.max(0) as u64, time.tv_nsec as u32)
}

/// Starts threads for one step of a query. That costs less than the step, and scoped threads may
/// borrow its data.
pub(crate) fn spread(helpers: usize, help: &(dyn Fn() + Sync), lead: &mut dyn FnMut()) {
    let (pay, helpers) = METER.with_borrow(|meter| match meter {
        Some(meter) => (Some(meter.pay.clone()), helpers.min(meter.helpers_max)),
        None => (None, helpers),
    });
    let help = || match &pay {
        Some(pay) => metered(pay.clone(), 0, help),
        None => help(),
    };
    let counted = COUNTED.with_borrow(Clone::clone).unwrap_or_default();
    let help = || counted.count(help);
    std::thread::scope(|scope| {
        for _ in 0..helpers {
            // If a thread cannot be started, the work only takes longer.
            let _ = std::thread::Builder::new().name("query".to_owned()).spawn_scoped(scope, help);
        }
        lead();
    });
}

/// Lets other threads run first, unless this one has only `used` a little CPU time.
pub fn give_way(used: Duration) {
    if used >= STEP / 2 {
        std::thread::yield_now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORK: Duration = Duration::from_millis(5);

    fn compute() {
        let end = thread_cpu_time() + WORK;
        while thread_cpu_time() < end {
            proto::throttle::point();
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn another_thread_sees_the_time_of_a_computation_that_is_running() {
        let time = CpuTime::default();
        let seen = time.count(|| {
            compute();
            std::thread::scope(|scope| scope.spawn(|| time.get()).join().unwrap())
        });
        assert!(WORK <= seen && seen <= time.get(), "{seen:?}");
        let ended = time.get();
        compute();
        assert_eq!(time.get(), ended);
    }

    #[test]
    fn a_thread_and_its_helpers_pay_in_steps_and_only_for_metered_work() {
        let payments = Arc::new(Mutex::new(Vec::new()));
        let noted = payments.clone();
        let pay: Pay = Arc::new(move |used| noted.lock().push(used));
        metered(pay, 2, || spread(2, &compute, &mut compute));
        let paid = std::mem::take(&mut *payments.lock());
        assert!(paid.len() > 3 && paid.iter().sum::<Duration>() >= 3 * WORK, "{paid:?}");
        compute();
        assert!(payments.lock().is_empty());
    }
}
