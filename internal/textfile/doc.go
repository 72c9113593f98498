// Package textfile reads the text files that people write, such as contexts, PEM files, secrets and schemas. Editors
// and shells on Windows start such a file with a byte order mark, or encode it as UTF-16.
//
// A file that becomes one record or cache value must not pass through this package, because each of its bytes is data.
package textfile
