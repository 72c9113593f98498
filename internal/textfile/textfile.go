package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrInvalidUTF16 means that the result of a conversion from UTF-16 fails IsText.
var ErrInvalidUTF16 = errors.New("the input starts with the byte order mark of UTF-16, but is not valid UTF-16 text")

// firstMarkByte is the lowest byte with which a byte order mark starts.
const firstMarkByte = 0xef

// NewReader returns r without its byte order mark, and converted to UTF-8 if that is a mark of UTF-16. Input without a
// mark stays unchanged. The conversion replaces invalid data, so check converted text with IsText. NewReader blocks
// until r has its first byte.
func NewReader(r io.Reader) (text io.Reader, converted bool, _ error) {
	in := bufio.NewReader(r)
	start, err := in.Peek(1)
	switch {
	case errors.Is(err, io.EOF):
		return bytes.NewReader(nil), false, nil // a terminal reports the end only once
	case err != nil:
		return nil, false, err
	case start[0] < firstMarkByte: // there is no mark, and the library would delay a first line of less than three bytes
		return in, false, nil
	}
	start, _ = in.Peek(2) // the next read repeats an error
	converted = string(start) == "\xff\xfe" || string(start) == "\xfe\xff"
	return transform.NewReader(in, unicode.BOMOverride(transform.Nop)), converted, nil
}

// IsText reports whether b is UTF-8 without NUL and without U+FFFD, which marks a failed conversion.
func IsText(b []byte) bool {
	return utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 && !bytes.Contains(b, []byte("\ufffd"))
}

// Decode converts text as NewReader does. It fails with ErrInvalidUTF16 instead of replacing data.
func Decode(text []byte) ([]byte, error) {
	r, converted, err := NewReader(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	if text, err = io.ReadAll(r); err != nil {
		return nil, err
	}
	if converted && !IsText(text) {
		return nil, ErrInvalidUTF16
	}
	// Concatenated PEM files have a mark before each part, which encoding/pem would then skip silently.
	return bytes.ReplaceAll(text, []byte("\n\ufeff-----BEGIN "), []byte("\n-----BEGIN ")), nil
}

// StripMark is like Decode, but returns a text without a byte order mark as it is, without a copy.
func StripMark(text []byte) ([]byte, error) {
	if len(text) == 0 || text[0] < firstMarkByte {
		return text, nil
	}
	return Decode(text)
}

// ToUTF8 is like StripMark, but rejects a text in another encoding, whose characters a parser would replace.
func ToUTF8(text []byte) ([]byte, error) {
	text, err := StripMark(text)
	if err != nil || utf8.Valid(text) && bytes.IndexByte(text, 0) < 0 { // UTF-16 without a mark has NULs
		return text, err
	}
	number := 0
	for line := range bytes.Lines(text) {
		if number++; !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
			break
		}
	}
	return nil, fmt.Errorf("line %d of the text is not UTF-8: save or send it as UTF-8", number)
}

// Read is like os.ReadFile followed by Decode.
func Read(path string) ([]byte, error) { return ReadWith(os.ReadFile, path) }

// ReadWith is like Read, but calls readFile instead of os.ReadFile.
func ReadWith(readFile func(string) ([]byte, error), path string) ([]byte, error) {
	text, err := readFile(path)
	if err != nil {
		return nil, err
	}
	if text, err = Decode(text); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// ReadAll is like io.ReadAll followed by Decode. It fails if r has more than limit bytes.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("the text is too long: the limit is %d bytes", limit)
	}
	return Decode(text)
}
