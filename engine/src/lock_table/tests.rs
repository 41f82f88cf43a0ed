//! The lock table as stories and as properties.

mod jobs;
mod places;
mod properties;
mod runners;
mod scripts;
