package queuetypes

import (
	"strings"
	"unicode/utf8"
)

// MaxFailureBytes is the length to which the error text of a job is cut.
const MaxFailureBytes = 1024

// CutFailure returns the part of an error text that is stored, as valid UTF-8. That of a long text is its start and
// its end, because a Java stack trace starts with the message, and a Python traceback ends with it. The result does not
// retain a longer text.
func CutFailure(text string) string {
	const gap = "\n[...]\n"
	const startBytes = (MaxFailureBytes - len(gap)) / 2
	const endBytes = MaxFailureBytes - len(gap) - startBytes
	if !utf8.ValidString(text) {
		text = strings.ToValidUTF8(text, "\uFFFD")
	}
	if len(text) <= MaxFailureBytes {
		return text
	}
	// The only invalid bytes after these cuts are those of a character that they have split.
	return strings.ToValidUTF8(text[:startBytes], "") + gap + strings.ToValidUTF8(text[len(text)-endBytes:], "")
}
