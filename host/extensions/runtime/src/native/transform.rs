//! Transform backed by a native library.

use std::borrow::Cow;
use std::sync::Arc;

use abi_stable::std_types::RSlice;
use weir_plugin_api::native::v1_2::TransformBox;
use weir_plugin_api::native::{Batch, Slot};
use weir_types::message::ColumnMapping;
use weir_types::{CallFailure, Field, MessageTransform, Messages, Rewrite};

use super::{BatchPayloads, Instance, borrowed_or_copied, to_call_failure};
use crate::artifact::rewrites;

pub(super) struct NativeTransform {
    pub(super) transform: Instance<TransformBox>,
    pub(super) fields: Arc<[Field]>,
    pub(super) mapping: Option<ColumnMapping>,
}

impl MessageTransform for NativeTransform {
    fn transform(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> Result<Vec<Option<Rewrite>>, CallFailure> {
        let mapping = ColumnMapping::of(&mut self.mapping, &self.fields, messages.fields());
        let slots: Vec<Cow<'_, [Slot<'_>]>> =
            mapping.columns().map(|column| borrowed_or_copied(messages, column)).collect();
        let columns: Vec<RSlice<'_, Slot<'_>>> = slots.iter().map(|slots| (**slots).into()).collect();
        let response =
            self.transform.call(|it| it.apply(Batch::new(&columns, rows, &BatchPayloads(messages))));
        rewrites::read(response.into_result().map_err(to_call_failure)?.into(), rows.len())
    }
}
