//! An implementation that `synod-workload` released. The orphan rule keeps it out of `compat/`.

impl crate::workload::objects::Object for synod_queue::Model {
    type Step = synod_queue::Step;

    fn after(&self, step: &Self::Step) -> Option<Self> {
        Self::after(self, *step)
    }
}
