package recordio

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/schemas/serde"
)

// MaxKafkaRecordBytes is Kafka's default maximum request size. It limits the input read for one record.
const MaxKafkaRecordBytes = 100 << 20

// standardInput is the MESSAGE or --file that selects standard input.
const standardInput = "-"

// Line is the number of an input line, from 1. It is 0 for input that is not read as lines.
type Line int

// Wrap adds the line to err, which may be nil.
func (l Line) Wrap(err error) error { return l.wrap("line %d", err) }

// WrapBatch is like Wrap if the server has rejected the record's whole batch because of one invalid record. Only the
// first failure is reported, so the invalid record cannot be an earlier one.
func (l Line) WrapBatch(err error) error { return l.wrap("line %d, or a later line in its batch", err) }

func (l Line) wrap(format string, err error) error {
	if l == 0 || err == nil {
		return err
	}
	return cli.WithOp(fmt.Sprintf(format, l), err)
}

// inputFlags holds the flags that select the source of records, and how it is parsed.
type inputFlags struct {
	maxRecordBytes              int
	key, keyDelim, file, format string
	whole, null                 bool
	hasKey                      bool // --key was given, even as ""
	keySchema, valueSchema      FieldEncoder
}

func (f *inputFlags) register(fl *pflag.FlagSet) {
	fl.StringVarP(&f.key, "key", "k", "", "key to use for every record")
	fl.StringVarP(&f.keyDelim, "key-delim", "K", "", "delimiter between the key and the value in each line")
	fl.StringVarP(&f.file, "file", "f", "", "read records from this file")
	fl.StringVar(&f.format, "format", "raw", "format of each line: raw (the value), or json as consume prints it")
	fl.BoolVar(&f.whole, "whole", false, "send the entire input, byte for byte, as one record")
	fl.BoolVar(&f.null, "null", false, "write a null value (a tombstone in a compacted topic); requires --key")
	f.valueSchema.Register(fl, "schema", serde.Value)
	f.keySchema.Register(fl, "key-schema", serde.Key)
}

func (f *inputFlags) isJSON() bool { return f.format == cli.OutputJSON }

// readsLines reports whether the input has one record per line. message holds the MESSAGE argument, if there is one.
func (f *inputFlags) readsLines(message []string) bool {
	return !f.null && !f.whole && (len(message) == 0 || message[0] == standardInput)
}

// validate rejects conflicting flags. message holds the MESSAGE argument, if there is one.
func (f *inputFlags) validate(message []string) error {
	hasMessage := len(message) > 0
	switch {
	case f.format != "raw" && !f.isJSON():
		return cli.UsageErrorf("invalid --format %q: must be raw or json", f.format)
	case f.isJSON() && (f.hasKey || f.keyDelim != "" || f.whole || f.null):
		return cli.UsageErrorf("--format json cannot be combined with --key, --key-delim, --whole or --null")
	case f.null && (!f.hasKey || f.file != "" || f.whole):
		return cli.UsageErrorf("--null requires --key and cannot be combined with --file or --whole")
	case f.keySchema.subject != "" && !f.hasKey && f.keyDelim == "" && !f.isJSON():
		return cli.UsageErrorf("--key-schema requires --key or --key-delim")
	case hasMessage && (f.file != "" || f.null || f.whole && message[0] != standardInput):
		return cli.UsageErrorf("a MESSAGE argument cannot be combined with --file, --whole or --null")
	case f.hasKey && f.keyDelim != "":
		return cli.UsageErrorf("--key and --key-delim are mutually exclusive")
	}
	return nil
}

// tooLargeError returns the usage error for an input record that exceeds the size limit.
func (f *inputFlags) tooLargeError() error {
	return cli.UsageErrorf("an input record exceeds the limit of %s", units.FormatBytes(int64(f.maxRecordBytes)))
}

// eachRecord calls send for each record of --null, the message argument, --file or standard input. A record's partition
// is negative, and its timestamp zero, unless the input has them.
func (f *inputFlags) eachRecord(a *cli.App, message []string, send func(*kgo.Record, Line) error) error {
	parseAndSend := func(text []byte, line Line) error {
		r, err := f.parseRecord(text)
		if err != nil {
			return line.Wrap(err)
		}
		return send(r, line)
	}
	in := a.Proc.In
	switch {
	case f.null:
		return parseAndSend(nil, 0)
	case len(message) > 0 && message[0] != standardInput:
		return parseAndSend([]byte(message[0]), 0)
	case f.file != "" && f.file != standardInput:
		file, err := os.Open(f.file)
		if err != nil {
			return cli.UsageErrorf("--file: %w", err)
		}
		defer func() { _ = file.Close() }()
		in = file
	case a.Proc.InTerminal:
		a.Infof("enter one record per line; press Ctrl-D to finish")
	}
	if !f.whole {
		return f.eachLine(a, in, parseAndSend)
	}
	all, err := f.readWhole(in)
	if err != nil {
		return err
	}
	return parseAndSend(all, 0)
}

func (f *inputFlags) readWhole(in io.Reader) ([]byte, error) {
	all, err := io.ReadAll(io.LimitReader(in, int64(f.maxRecordBytes)+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the record: %w", err)
	case len(all) > f.maxRecordBytes:
		return nil, f.tooLargeError()
	case f.valueSchema.subject != "": // the input is JSON text, and only its encoding is stored
		return textfile.Decode(all)
	}
	return all, nil
}

// eachLine calls use with each line of a text, without its LF or CRLF. The bytes are valid only during the call.
func (f *inputFlags) eachLine(a *cli.App, in io.Reader, use func([]byte, Line) error) error {
	in, converted, err := textfile.NewReader(in)
	if err != nil {
		return fmt.Errorf("read records: %w", err)
	}
	if converted {
		a.Infof("converting the input from UTF-16 to UTF-8; use --whole for a binary file")
	}
	lines := bufio.NewScanner(in)
	longest := f.maxRecordBytes + 1 // allow for the newline
	lines.Buffer(make([]byte, min(64<<10, longest)), longest)
	// An empty line is an empty value only if a record follows it, because editors add such lines at the end of a file.
	var line, emptyLines Line
	warned := f.isStructured() && f.keyDelim == "" // a JSON parser rejects what is not text
	for lines.Scan() {
		line++
		text := lines.Bytes()
		switch {
		case f.isStructured() && f.isBlank(text):
			continue
		case len(text) == 0:
			emptyLines++
			continue
		case converted && !textfile.IsText(text):
			return line.Wrap(cli.UsageErrorf("%w: use --whole for a binary file", textfile.ErrInvalidUTF16))
		case !warned && !textfile.IsText(text):
			warned = true
			a.Warnf("line %d is not UTF-8 text, and is stored as it is, without its line ending: "+
				"save a text as UTF-8, or use --whole for a binary file", line)
		case !warned && bytes.IndexByte(text, '\r') >= 0:
			warned = true
			a.Warnf("line %d contains a CR, which does not end a record: save the file with LF or CRLF line endings", line)
		}
		for ; emptyLines > 0; emptyLines-- {
			if err := use(nil, line-emptyLines); err != nil {
				return err
			}
		}
		if err := use(text, line); err != nil {
			return err
		}
	}
	switch err := lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return (line + 1).Wrap(f.tooLargeError())
	case err != nil:
		return (line + 1).Wrap(fmt.Errorf("read records: %w", err))
	}
	return nil
}

// isStructured reports whether a line is parsed, so that a blank one cannot be a record.
func (f *inputFlags) isStructured() bool {
	return f.isJSON() || f.keyDelim != "" || f.valueSchema.subject != ""
}

// isBlank reports whether line has only white space, which is not the key delimiter.
func (f *inputFlags) isBlank(line []byte) bool {
	hasDelimiter := f.keyDelim != "" && bytes.Contains(line, []byte(f.keyDelim))
	return !hasDelimiter && len(bytes.TrimSpace(line)) == 0
}

// parseRecord returns the record for one line, message or file. The record does not refer to text.
func (f *inputFlags) parseRecord(text []byte) (_ *kgo.Record, err error) {
	var r *Record
	if f.isJSON() {
		r, err = parseRecordJSON(text, f.keySchema.subject != "", f.valueSchema.subject != "")
	} else {
		r, err = f.parseRaw(text)
	}
	if err != nil {
		return nil, err
	}
	if r.Key, err = f.keySchema.Encode(r.Key, r.keySchema); err != nil {
		return nil, err
	}
	if r.Value, err = f.valueSchema.Encode(r.Value, r.valueSchema); err != nil {
		return nil, err
	}
	return &r.Record, nil
}

func (f *inputFlags) parseRaw(text []byte) (*Record, error) {
	r := &Record{Record: kgo.Record{Partition: -1}}
	if !f.null {
		r.Value = append([]byte{}, text...)
	}
	switch {
	case f.hasKey:
		r.Key = []byte(f.key)
	case f.keyDelim != "":
		var found bool
		if r.Key, r.Value, found = bytes.Cut(r.Value, []byte(f.keyDelim)); !found {
			return nil, cli.UsageErrorf("key delimiter %q not found in %.60q", f.keyDelim, text)
		}
	}
	return r, nil
}
