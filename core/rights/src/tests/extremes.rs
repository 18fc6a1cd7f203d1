//! Commands and batches with extreme arguments, and the checks that read their results.

use synod_extremes::Leader;

use crate::{Batch, Command, KV, Names, Proof, Rights};

#[test]
fn no_command_or_check_panics() {
    synod_extremes::run(200, &["root", "ann", "admin", KV, "*"], |extremes| {
        let mut leader = Leader::<Rights, ()>::new(Rights::default());
        for _ in 0..300 {
            leader.send(&extremes.value::<Command>(), extremes).ok();
            let batch = Batch { revision: leader.replica.state().revision(), ..extremes.value() };
            extremes.sending(&batch);
            leader.apply(batch.encode()).ok();

            let rights = leader.replica.state();
            let name = extremes.text();
            let (start, end) = (extremes.bytes(), extremes.bytes());
            let names = extremes.pick(&[Names::One(&start), Names::Range(&start, Some(&end))]);
            let need = extremes.value::<crate::Kind>().on(KV, names);
            let is_allowed =
                rights.standing(&name, &Proof::Certificate).map(|user| user.allows(need));
            extremes.received(&(
                is_allowed,
                rights.key_grants(&name),
                rights.access_key(&name).is_some(),
            ));
            leader.ask(&(), extremes);
            leader.disturb(extremes);
        }
    });
}
