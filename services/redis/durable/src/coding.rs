//! Numbers and strings in records and messages. A number is LEB128, and a string follows its length.

/// Bytes that are not what this version writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are damaged, incomplete, or from a later version")]
pub struct Malformed;

pub(crate) trait Writer {
    fn number(&mut self, number: u64) -> &mut Self;
    fn string(&mut self, bytes: &[u8]) -> &mut Self;
}

impl Writer for Vec<u8> {
    #[inline]
    fn number(&mut self, mut number: u64) -> &mut Self {
        while number >= 0x80 {
            self.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.push(number as u8);
        self
    }

    #[inline]
    fn string(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(bytes.len() as u64).extend_from_slice(bytes);
        self
    }
}

/// The bytes that are still to be read.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub(crate) fn number(&mut self) -> Result<u64, Malformed> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first().ok_or(Malformed)?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Malformed)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, Malformed> {
        Ok(self.number()? != 0)
    }

    pub(crate) fn database(&mut self) -> Result<u8, Malformed> {
        self.number()?.try_into().ok().filter(|index| *index < crate::DATABASES).ok_or(Malformed)
    }

    #[inline]
    pub(crate) fn string(&mut self) -> Result<&'a [u8], Malformed> {
        let length = usize::try_from(self.number()?).or(Err(Malformed))?;
        self.0.split_off(..length).ok_or(Malformed)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.string()?).or(Err(Malformed))
    }
}
