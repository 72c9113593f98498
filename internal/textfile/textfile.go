package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
)

const byteOrderMark = "\ufeff"

var errUTF16 = errors.New("the text is encoded as UTF-16: save it as UTF-8")

// Decode returns text without its UTF-8 byte order mark. It fails if text starts with a mark of UTF-16.
func Decode(text []byte) ([]byte, error) {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return nil, errUTF16
	}
	// Concatenated PEM files have a mark before each part, which encoding/pem would then skip silently.
	text = bytes.ReplaceAll(text, []byte("\n"+byteOrderMark+"-----BEGIN "), []byte("\n-----BEGIN "))
	return bytes.TrimPrefix(text, []byte(byteOrderMark)), nil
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
