// The settings that every Node program receives: the URLs of its two parties, and a name for its keys.

exports.URL = process.env.APP_URL;
exports.SECOND_URL = process.env.APP_SECOND_URL;
// Unique for each start, so that the server need not be empty.
exports.KEY = process.env.APP_KEY;
