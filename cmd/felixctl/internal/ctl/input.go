package ctl

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/pflag"
)

// Limits on the input read for one record: the native frame size and Kafka's default maximum request size. Servers
// may enforce lower limits.
const (
	maxNativeRecordBytes = 16 << 20
	maxKafkaRecordBytes  = 100 << 20
)

// @ holds the flags shared by produce and pub, which select the record source and keys.
type inputFlags struct {
	maxRecordBytes      int
	key, keyDelim, file string
	count               int
	whole, null         bool
	hasKey              bool // --key was given, even as ""
}

func (f *inputFlags) register(fl *pflag.FlagSet) {
	fl.StringVarP(&f.key, "key", "k", "", "key to use for every record")
	fl.StringVarP(&f.keyDelim, "key-delim", "K", "", "delimiter between the key and the value in each line")
	fl.StringVarP(&f.file, "file", "f", "", "read records from this file")
	fl.BoolVar(&f.whole, "whole", false, "send the entire input as one record instead of one record per line")
	fl.IntVar(&f.count, "count", 1, "write each record this many times")
}

func (f *inputFlags) validate(hasMessage bool) error {
	switch {
	case f.count < 1:
		return usageErrorf("--count must be at least 1")
	case hasMessage && (f.file != "" || f.whole || f.null):
		return usageErrorf("a MESSAGE argument cannot be combined with --file, --whole or --null")
	case f.hasKey && f.keyDelim != "":
		return usageErrorf("--key and --key-delim are mutually exclusive")
	}
	return nil
}

// @ returns the usage error for an input record that exceeds the size limit.
func (f *inputFlags) tooLargeError() error {
	return usageErrorf("an input record exceeds the limit of %d MiB", f.maxRecordBytes>>20)
}

// @ returns the key and value for an input line, according to --key and --key-delim.
func (f *inputFlags) splitKey(line []byte) (key, value []byte, err error) {
	if f.keyDelim != "" {
		k, v, ok := bytes.Cut(line, []byte(f.keyDelim))
		if !ok {
			return nil, nil, usageErrorf("key delimiter %q not found in line %.60q", f.keyDelim, line)
		}
		return k, v, nil
	}
	if f.hasKey {
		key = []byte(f.key)
	}
	return key, line, nil
}

// @ calls send for each input record. Records come from --null, the message argument, --file or standard input.
func (a *app) eachRecord(ctx context.Context, f *inputFlags, message []string, send func(line []byte, null bool) error) error {
	switch {
	case f.null:
		return send(nil, true)
	case len(message) > 0:
		return send([]byte(message[0]), false)
	}
	in := a.proc.In
	if f.file != "" {
		file, err := os.Open(f.file)
		if err != nil {
			return usageErrorf("--file: %w", err)
		}
		defer func() { _ = file.Close() }()
		in = file
	} else if a.proc.InTerminal {
		a.infof("enter one record per line; press Ctrl-D to finish")
	}
	if f.whole {
		all, err := io.ReadAll(io.LimitReader(in, int64(f.maxRecordBytes)+1))
		if err != nil {
			return fmt.Errorf("read the record: %w", err)
		}
		if len(all) > f.maxRecordBytes {
			return f.tooLargeError()
		}
		return send(all, false)
	}
	lines := bufio.NewScanner(in)
	longest := f.maxRecordBytes + 1 // allow for the newline
	lines.Buffer(make([]byte, min(64<<10, longest)), longest)
	for lines.Scan() {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := send(bytes.Clone(lines.Bytes()), false); err != nil {
			return err
		}
	}
	switch err := lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return f.tooLargeError()
	case err != nil:
		return fmt.Errorf("read records: %w", err)
	}
	return nil
}
