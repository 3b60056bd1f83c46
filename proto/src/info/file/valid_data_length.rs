//! FileValidDataLengthInformation ([MS-FSCC] 2.4.50).

use crate::info::field::fixed_info;

fixed_info! {
    /// The length up to which the data of a file counts as initialized.
    FileValidDataLengthInformation {
        /// In bytes. Negative values are invalid.
        valid_data_length: i64,
    }
}
