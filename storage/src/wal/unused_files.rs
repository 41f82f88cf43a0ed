//! Reuses the files without live records that are found at startup: prepared, spare and purged
//! segments.

use std::sync::Arc;

use super::disk_reserve::SpareFiles;
use super::segment::{self, Segment};
use crate::disk::{Directory, DiskFile};
use crate::error::Error;

/// The directory of the log. Unused files of the right size stay, the others are removed.
pub(crate) struct UnusedFiles<'a> {
    pub(crate) directory: &'a dyn Directory,
    /// The size of new segments.
    pub(crate) segment_bytes: u32,
}

impl UnusedFiles<'_> {
    /// Returns segment `next` if it was prepared already. `numbers` are the segments without a
    /// head.
    pub(crate) fn prepared(&self, numbers: Vec<u64>, next: u64) -> Result<Option<Segment>, Error> {
        let mut prepared = None;
        for number in numbers {
            let name = segment::name(number);
            match self.open(&name)? {
                Some(file) if number == next => {
                    let segment = Segment::unused(number, self.segment_bytes, file);
                    let failed = |error| Error::io("open", &self.directory.path(&name), error);
                    prepared = Some(segment.map_err(failed)?);
                }
                _ => self.remove(&name)?,
            }
        }
        Ok(prepared)
    }

    /// Returns the files of the disk reserve, with purged segments in its free places.
    pub(crate) fn spares(&self, purged: impl Iterator<Item = String>) -> Result<SpareFiles, Error> {
        let failed = |error| Error::io("list", &self.directory.path(""), error);
        let mut names = self.directory.list().map_err(failed)?;
        names.retain(|name| name.ends_with(".spare"));
        let mut spares = SpareFiles::default();
        for (place, spare) in spares.iter_mut().enumerate() {
            let name = segment::spare_name(place);
            if let Some(at) = names.iter().position(|found| *found == name) {
                *spare = self.open(&name)?;
                if spare.is_some() {
                    names.remove(at);
                }
            }
        }
        for name in names {
            self.remove(&name)?;
        }
        for name in purged {
            let place = spares.iter().position(Option::is_none);
            match (place, self.open(&name)?) {
                (Some(place), Some(file)) => {
                    let spare_name = segment::spare_name(place);
                    self.directory.rename(&name, &spare_name).map_err(failed)?;
                    spares[place] = Some(file);
                }
                _ => self.remove(&name)?,
            }
        }
        Ok(spares)
    }

    /// Opens a file if it has the size of new segments. A power cut may have left it without some
    /// of its blocks, so it gets them now, before the disk is full.
    fn open(&self, name: &str) -> Result<Option<Arc<dyn DiskFile>>, Error> {
        let failed = |error| Error::io("open", &self.directory.path(name), error);
        let file = self.directory.open(name).map_err(failed)?;
        let bytes = u64::from(self.segment_bytes);
        if file.length().map_err(failed)? != bytes {
            return Ok(None);
        }
        file.allocate(bytes).map_err(failed)?;
        Ok(Some(file))
    }

    fn remove(&self, name: &str) -> Result<(), Error> {
        self.directory
            .remove(name)
            .map_err(|error| Error::io("remove", &self.directory.path(name), error))
    }
}
