package errcode

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
)

// FileError is implemented by errors whose text names a file on the server.
type FileError interface {
	error
	FilePath() string
}

// IsSensitive reports whether the text of err may contain server file paths. Such an error belongs in the server log,
// and clients get only its ClientMessage.
func IsSensitive(err error) bool {
	if _, constant := err.(*Error); constant { //nolint:errorlint // a wrapper may add a path to the constant text
		return false
	}
	kind := Of(err)
	return kind == Internal || kind == StorageFailed ||
		errors.As(err, new(*fs.PathError)) || errors.As(err, new(*os.LinkError)) || errors.As(err, new(FileError))
}

// maxMessageBytes limits a message, which may quote a name of any length and be repeated for many entries.
const maxMessageBytes = 1 << 10

// ClientMessage returns the text to send to a client for err, which must not be nil. A sensitive error is reduced to
// its cause, such as "no space left on device". The text does not start with the name of a Go package.
func ClientMessage(err error) string {
	if !IsSensitive(err) {
		text := trimPackage(err.Error())
		if len(text) > maxMessageBytes {
			return strings.ToValidUTF8(text[:maxMessageBytes], "") + "..."
		}
		return text
	}
	return "server error (" + ClientCause(err) + "); see the server log for details"
}

// ClientCause returns the part of a sensitive error that clients may see.
func ClientCause(err error) string {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	if sentinel, ok := errors.AsType[*Error](err); ok {
		return trimPackage(sentinel.text)
	}
	return strings.ReplaceAll(Of(err).String(), "_", " ")
}

// trimPackage removes the package names from the start of an error's text. They help in the server log, but mean
// nothing to a client. It works on the text, because an error from another node has no other structure.
func trimPackage(text string) string {
	name, rest, found := strings.Cut(text, ": ")
	if found && slices.Contains(packageNames, name) {
		return trimPackage(rest)
	}
	return text
}

// packageNames lists the packages that put their name before their errors. Other first words, such as the name of a
// setting, are part of the message.
var packageNames = []string{
	"auth", "broker", "cache", "controller", "felixproto", "groups", "httpproto", "journal", "kafkaproto", "log",
	"projection", "queue", "raftstore", "replica", "ring", "route", "schemas", "txn", "wire",
}
