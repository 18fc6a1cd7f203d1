//! The disk faults of `torture all`. Each begins only when the cluster has healed from the last.

use std::pin::pin;
use std::time::Duration;

use synod_engine::Random;
use tokio::time::{Instant, sleep, timeout};

use super::caller::{Call, Caller};
use super::{Named, Run, bystanders};
use crate::torture::tenant::{Failed, Key, Resource};
use crate::torture::{Kind, Target, Verdict, inject_into_nodes};

/// The longest that a fault lasts by design: a hung disk, or the pause between two scrubs.
const FAULT_TIME: Duration = Duration::from_secs(30);
/// Time in which the clients work undisturbed before a fault.
const CALM_TIME: Duration = Duration::from_secs(2);
/// The size of a service's ballast. The store keeps less in its journal alone.
const BALLAST_BYTES: usize = 17 << 20;

/// Injects one fault, and waits until every service accepts writes at every node again.
pub(super) async fn inject(
    run: &Run,
    kind: Kind,
    target: &Target,
    random: &mut Random,
) -> Result<(), Verdict> {
    sleep(CALM_TIME).await;
    let mut unmet = String::new();
    // The fault outlives the timeout, so that the verdict can name it.
    let mut fault = pin!(inject_into_nodes(kind, target, random));
    let steps = async {
        fault.as_mut().await?;
        target.wait_until_healthy(&mut unmet).await;
        Ok(())
    };
    let within = FAULT_TIME + run.recovery_time;
    let healed = timeout(within, steps).await.unwrap_or_else(|_| {
        let unmet = if unmet.is_empty() { target.timeline.unhealed() } else { unmet };
        Err(Verdict::Stalled(format!("not healed after {within:?}: {unmet}")))
    });
    let result = match healed {
        Ok(()) => {
            bystanders::write_everywhere(&run.tenants, &run.endpoints, run.recovery_time).await
        }
        failure => failure,
    };
    result.map_err(|failure| failure.about(kind.name()))
}

/// Writes the ballast: values that stay untouched during the whole run. The workloads use only recent
/// data, so they would miss the loss of old tables and chunks.
pub(super) async fn write_ballast(run: &Run) -> Result<(), Verdict> {
    visit_ballast(run, |key, value| Call::Put(key, value)).await
}

pub(super) async fn verify_ballast(run: &Run) -> Result<(), Verdict> {
    visit_ballast(run, |key, value| Call::Verify(key, value)).await
}

async fn visit_ballast(run: &Run, call: fn(Key, &str) -> Call<'_>) -> Result<(), Verdict> {
    let is_on_disk = |(_, tenant): &&Named| tenant.stores_in == Resource::Disk;
    for (service, tenant) in run.tenants.iter().filter(is_on_disk) {
        for number in 0..BALLAST_BYTES.div_ceil(tenant.value_bytes) {
            let key = Key { owner: "ballast", number: number as u64 };
            let mut random = Random::new(key.number);
            let letter = |_| char::from(b'a' + random.below(26) as u8);
            let value = String::from_iter((0..tenant.value_bytes).map(letter));

            let mut caller = Caller::new(tenant, &run.endpoints[number % run.endpoints.len()]);
            let result = caller.repeat(call(key, &value), Instant::now() + run.recovery_time).await;
            result.map_err(|failed| {
                let what = format!("{service}: {key}: {}", failed.reason());
                if matches!(failed, Failed::Lost) {
                    Verdict::Violation(what)
                } else {
                    Verdict::Stalled(what)
                }
            })?;
        }
    }
    Ok(())
}
