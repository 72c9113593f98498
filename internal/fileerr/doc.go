// Package fileerr adds a remedy to the error of a command that was denied access to a file, or that met a read-only
// file system. The remedy depends on the file's owner, and on whether the command runs under systemd or in the image.
//
// The messages name local paths, so they are for the operator, and must not be sent to clients.
package fileerr
