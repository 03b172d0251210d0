//! Deleting objects that no ledger needs: those that are written down, and those that only the store knows of.
//!
//! An object that is not under way is what the rows say; so it is first asked whether it is, and then what they say.

use std::collections::BTreeMap;

use super::place::Place;
use super::{Local, ObjectId, Objects, Offload, PlaceError, Step, attempts, rows};
use crate::disk::Durability;
use crate::entries::TopicId;
use crate::layout::{self, ObjectRow};
use crate::store::StoreError;

/// Rows that are read at a time.
const PAGE: usize = 1000;

/// Names that a report has room for.
const MAX_NAMES: usize = 100;

/// What a sweep found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    /// Objects that were there.
    pub objects: u64,
    /// Those of them, and of the unfinished ones, that nothing knew of, and that were deleted.
    pub orphans: u64,
    /// The names of the first hundred of those.
    pub names: Vec<String>,
    /// Objects that nothing knows of and that were not written from this data folder: they stay. The first hundred.
    pub foreign: Vec<String>,
    /// Ledgers whose object is gone while local disk still has them: it keeps them until they are offloaded again.
    pub to_offload_again: Vec<(TopicId, u64)>,
    /// Ledgers that are lost: their object is gone, and local disk has them no more.
    pub lost: Vec<(TopicId, u64)>,
}

impl Swept {
    /// Nothing knew of an object, which is deleted.
    fn found(&mut self, name: &str) {
        self.orphans += 1;
        if self.names.len() < MAX_NAMES {
            self.names.push(name.to_owned());
        }
    }
}

/// Whether a store has failed for single objects while it answered.
#[derive(Default)]
struct Refused(bool);

impl Refused {
    /// Takes the failure of one object, and tells of the first; gives it back if the store does not answer at all.
    fn pass_over(&mut self, place: &Place, name: &str, error: PlaceError) -> Result<(), PlaceError> {
        if !place.answers() {
            return Err(error);
        }
        if !std::mem::replace(&mut self.0, true) {
            tracing::warn!(object = name, %error, "the object store fails for an object; the others go first");
        }
        Ok(())
    }
}

impl Objects {
    fn is_under_way(&self, object: ObjectId) -> bool {
        self.under_way.lock().contains(&object)
    }
}

impl Offload {
    /// Deletes the objects that are written down as needed by nothing: of deleted ledgers, and of offloads that
    /// failed or were interrupted. Gives back how many. Asks `go_on` before each. One that the store does not delete
    /// is left to the next call, and does not keep the others.
    ///
    /// # Errors
    /// When the object store or the disk fails; what is left is deleted by the next call.
    pub fn clean(&self, go_on: &dyn Fn() -> bool) -> Result<u64, StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let (mut deleted, mut after, mut refused) = (0, None, Refused::default());
        loop {
            let page = disk.read(|engine| {
                let from = match after {
                    None => std::ops::Bound::Unbounded,
                    Some(last) => std::ops::Bound::Excluded(layout::object_key(last)),
                };
                let rows = engine.unwanted.range((from, std::ops::Bound::Unbounded)).take(PAGE);
                rows.map(|row| layout::decode_object_key(&row.key()?)).collect::<Result<Vec<_>, _>>()
            })?;
            let Some(last) = page.last().copied() else { return Ok(deleted) };
            after = Some(last);
            for object in page {
                if !go_on() {
                    return Ok(deleted);
                }
                if objects.is_under_way(object) {
                    continue;
                }
                let Some(upload) = self.unwanted(object)? else { continue };
                let (place, name) = (objects.reader.place(), object.to_string());
                let given_up = if upload.is_empty() { Ok(()) } else { place.give_up(&name, &upload) };
                if let Err(error) = given_up.and_then(|()| place.delete(&name)) {
                    refused.pass_over(place, &name, error)?;
                    continue;
                }
                disk.pass(Step::Deleted)?;
                // Deleted again after a crash, which is no harm: so nobody waits for the disk.
                disk.commit(Durability::Process, |engine, batch| {
                    batch.remove(&engine.unwanted, layout::object_key(object));
                    Ok(())
                })?;
                deleted += 1;
            }
        }
    }

    /// Whether an object is to be deleted; and what its upload is called, if it may not be finished.
    fn unwanted(&self, object: ObjectId) -> Result<Option<String>, StoreError> {
        let upload = self.log.disk.read(|engine| Ok(engine.unwanted.get(layout::object_key(object))?))?;
        let text = |upload: fjall::UserValue| String::from_utf8(upload.to_vec());
        let upload = upload.map(text).transpose();
        upload.map_err(|_not_text| StoreError::damaged("the name of an upload is not text"))
    }

    /// Compares what the object store has of ours with what is written down: deletes our objects that nothing knows of
    /// (a store may do late what it said had failed), and finds ledgers whose object is gone. Lists all objects.
    /// What the store does not do for one of them is left to the next call.
    ///
    /// # Errors
    /// When the object store or the disk fails.
    pub fn sweep(&self, go_on: &dyn Fn() -> bool) -> Result<Swept, StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let place = objects.reader.place();
        let (mut swept, mut offloaded, mut refused) = (Swept::default(), 0, Refused::default());
        place.list(&mut |name| {
            swept.objects += 1;
            // What does not look like ours was put there by somebody else.
            if let Ok(object) = name.parse::<ObjectId>()
                && !objects.is_under_way(object)
                && self.unwanted(object)?.is_none()
            {
                let row = disk.read(|engine| rows::object(engine, object.topic, object.ledger))?;
                if row.is_some_and(|row| row.attempt == object.attempt) {
                    offloaded += 1;
                } else if !attempts::is_ours(disk, object)? {
                    if swept.foreign.len() < MAX_NAMES {
                        swept.foreign.push(name.to_owned());
                    }
                } else if let Err(error) = place.delete(name) {
                    refused.pass_over(place, name, error)?;
                } else {
                    swept.found(name);
                }
            }
            Ok(go_on())
        })?;
        if go_on() {
            self.find_missing(offloaded, &mut swept, &mut refused, go_on)?;
        }
        // Not every store that speaks S3 lists them, or lets everybody do so.
        if let Err(error) = self.give_up_unfinished(&mut swept) {
            tracing::warn!(%error, "the object store was not searched for uploads that were never finished");
        }
        Ok(swept)
    }

    /// Gives up what was begun in parts and is not under way: the process may end before it has written down what the
    /// store calls them.
    fn give_up_unfinished(&self, swept: &mut Swept) -> Result<(), StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let place = objects.reader.place();
        place.list_unfinished(&mut |name, upload| {
            let Ok(object) = name.parse::<ObjectId>() else { return Ok(()) };
            // Finished since it was listed.
            let is_known = || {
                let row = disk.read(|engine| rows::object(engine, object.topic, object.ledger))?;
                Ok::<_, StoreError>(row.is_some_and(|row| row.attempt == object.attempt))
            };
            if !objects.is_under_way(object) && !is_known()? {
                place.give_up(name, upload)?;
                swept.found(name);
            }
            Ok(())
        })
    }

    /// Looks for the objects of offloaded ledgers one by one, if fewer were listed than there are.
    fn find_missing(
        &self,
        listed: u64,
        swept: &mut Swept,
        refused: &mut Refused,
        go_on: &dyn Fn() -> bool,
    ) -> Result<(), StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let ledgers = disk.read(|engine| {
            let rows = engine.offloads.iter().map(|guard| {
                let (key, value) = guard.into_inner()?;
                Ok((
                    (layout::decode_topic_key(&key)?, layout::decode_ledger_key(&key)?),
                    ObjectRow::decode(&value)?,
                ))
            });
            rows.collect::<Result<BTreeMap<_, _>, StoreError>>()
        })?;
        if ledgers.len() as u64 <= listed {
            return Ok(());
        }
        for ((topic, ledger), row) in ledgers {
            if !go_on() {
                return Ok(());
            }
            let object = ObjectId { topic, ledger, attempt: row.attempt };
            let (place, name) = (objects.reader.place(), object.to_string());
            match place.length(&name) {
                Err(PlaceError::Missing(_)) => {}
                Ok(_) => continue,
                Err(error) => {
                    refused.pass_over(place, &name, error)?;
                    continue;
                }
            }
            // It may have been deleted since it was listed.
            if disk.read(|engine| rows::object(engine, topic, ledger))? == Some(row) {
                let missing =
                    if row.local == Local::Kept { &mut swept.to_offload_again } else { &mut swept.lost };
                missing.push((topic, ledger));
            }
        }
        Ok(())
    }
}
