package recordio

import (
	"encoding/base64"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// Formatter appends the printed form of r to dst and returns the extended slice.
type Formatter func(dst []byte, r *Record) []byte

// ResolveFormat returns the record format to use. -o json implies --format json and conflicts with any other --format.
func ResolveFormat(a *cli.App, cmd *cobra.Command, format string) (string, error) {
	switch {
	case !a.WantsJSON():
		return format, nil
	case cmd.Flags().Changed("format") && format != cli.OutputJSON:
		return "", cli.UsageErrorf("--format %q and -o json are mutually exclusive", format)
	default:
		return cli.OutputJSON, nil
	}
}

// NewFormatter returns the formatter for a --format value: raw, offsets, json or a template. If terminal is true, the
// formatter escapes unprintable bytes in records.
func NewFormatter(format string, terminal bool) (Formatter, error) {
	value := func(dst []byte, r *Record) []byte {
		if terminal {
			return append(dst, cli.EscapeUnprintable(string(r.Value))...)
		}
		return append(dst, r.Value...)
	}
	switch format {
	case "raw":
		return func(dst []byte, r *Record) []byte { return append(value(dst, r), '\n') }, nil
	case "offsets":
		return func(dst []byte, r *Record) []byte {
			dst = strconv.AppendInt(dst, int64(r.Partition), 10)
			dst = append(dst, ':')
			dst = append(dst, cli.IntOrDash(r.Offset)...)
			return append(value(append(dst, '\t'), r), '\n')
		}, nil
	case "json":
		return appendJSON, nil
	}
	if !strings.Contains(format, "%") {
		return nil, cli.UsageErrorf("invalid --format %q: must be one of raw, offsets, json, "+
			"or a template such as '%%o %%s'", format)
	}
	return parseTemplate(format, terminal)
}

// parseTemplate compiles a kcat-style format string. The verbs are %t topic, %p partition, %o offset, %k key, %s value,
// %K key size, %S value size, %T Unix milliseconds, %d RFC 3339 time, %h headers and %% for a percent sign.
//
// A null key or value prints as an empty string and has size -1. No newline is added, and literal text is never
// escaped.
func parseTemplate(format string, terminal bool) (Formatter, error) {
	var parts []Formatter
	literal := func(s string) Formatter {
		return func(dst []byte, _ *Record) []byte { return append(dst, s...) }
	}
	for i := 0; i < len(format); i++ {
		c := format[i]
		if c != '%' && c != '\\' || i+1 == len(format) {
			parts = append(parts, literal(format[i:i+1]))
			continue
		}
		i++
		if c == '\\' {
			escape, ok := map[byte]string{'n': "\n", 't': "\t", 'r': "\r", '0': "\x00", '\\': `\`}[format[i]]
			if !ok {
				return nil, cli.UsageErrorf("--format: unknown escape sequence \\%c", format[i])
			}
			parts = append(parts, literal(escape))
			continue
		}
		verb, ok := templateVerbs[format[i]]
		if !ok {
			return nil, cli.UsageErrorf("--format: unknown verb %%%c: use %%t %%p %%o %%k %%s %%K %%S %%T %%d %%h",
				format[i])
		}
		if terminal {
			raw := verb
			verb = func(dst []byte, r *Record) []byte {
				return append(dst, cli.EscapeUnprintable(string(raw(nil, r)))...)
			}
		}
		parts = append(parts, verb)
	}
	return func(dst []byte, r *Record) []byte {
		for _, p := range parts {
			dst = p(dst, r)
		}
		return dst
	}, nil
}

var templateVerbs = map[byte]Formatter{
	't': func(dst []byte, r *Record) []byte { return append(dst, r.Topic...) },
	'p': func(dst []byte, r *Record) []byte { return strconv.AppendInt(dst, int64(r.Partition), 10) },
	'o': func(dst []byte, r *Record) []byte { return strconv.AppendInt(dst, r.Offset, 10) },
	'k': func(dst []byte, r *Record) []byte { return append(dst, r.Key...) },
	's': func(dst []byte, r *Record) []byte { return append(dst, r.Value...) },
	'K': func(dst []byte, r *Record) []byte { return strconv.AppendInt(dst, nullableLen(r.Key), 10) },
	'S': func(dst []byte, r *Record) []byte { return strconv.AppendInt(dst, nullableLen(r.Value), 10) },
	'T': func(dst []byte, r *Record) []byte {
		if r.Timestamp.IsZero() { // in-memory streams have no timestamps
			return append(dst, "-1"...)
		}
		return strconv.AppendInt(dst, r.Timestamp.UnixMilli(), 10)
	},
	'd': func(dst []byte, r *Record) []byte {
		if r.Timestamp.IsZero() {
			return append(dst, '-')
		}
		return r.Timestamp.UTC().AppendFormat(dst, time.RFC3339Nano)
	},
	'h': func(dst []byte, r *Record) []byte {
		for i, h := range r.Headers {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(append(append(dst, h.Key...), '='), h.Value...)
		}
		return dst
	},
	'%': func(dst []byte, _ *Record) []byte { return append(dst, '%') },
}

// nullableLen returns len(b), or -1 if b is nil.
func nullableLen(b []byte) int64 {
	if b == nil {
		return -1
	}
	return int64(len(b))
}

// RecordJSON is the JSON form of a record. The offset and timestamps are null for in-memory streams.
type RecordJSON struct {
	Topic       string  `json:"topic"`
	Partition   int32   `json:"partition"`
	Offset      *int64  `json:"offset"`
	Timestamp   *string `json:"timestamp"`
	TimestampMs *int64  `json:"timestamp_ms"`
	Content
}

// Content is the JSON form of a key, value and headers. Data that is not valid UTF-8 goes in the base64 fields.
type Content struct {
	Key         *string      `json:"key"`
	KeyBase64   string       `json:"key_base64,omitempty"`
	Value       *string      `json:"value"`
	ValueBase64 string       `json:"value_base64,omitempty"`
	Headers     []headerJSON `json:"headers"`
	KeySchema   *SchemaJSON  `json:"key_schema,omitempty"`
	ValueSchema *SchemaJSON  `json:"value_schema,omitempty"`
}

type headerJSON struct {
	Name        *string `json:"name"`
	NameBase64  string  `json:"name_base64,omitempty"`
	Value       *string `json:"value"`
	ValueBase64 string  `json:"value_base64,omitempty"`
}

// ContentOf returns the JSON form of r's key, value and headers.
func ContentOf(r *Record) Content {
	out := Content{Headers: make([]headerJSON, len(r.Headers)), KeySchema: r.keySchema, ValueSchema: r.valueSchema}
	out.Key, out.KeyBase64 = TextOrBase64(r.Key)
	out.Value, out.ValueBase64 = TextOrBase64(r.Value)
	for i, h := range r.Headers {
		out.Headers[i].Name, out.Headers[i].NameBase64 = TextOrBase64([]byte(h.Key))
		out.Headers[i].Value, out.Headers[i].ValueBase64 = TextOrBase64(h.Value)
	}
	return out
}

func appendJSON(dst []byte, r *Record) []byte {
	out := RecordJSON{Topic: r.Topic, Partition: r.Partition, Content: ContentOf(r)}
	if r.Offset >= 0 {
		out.Offset = &r.Offset
	}
	if !r.Timestamp.IsZero() {
		out.Timestamp, out.TimestampMs = new(formatTime(r.Timestamp)), new(r.Timestamp.UnixMilli())
	}
	line, _ := cli.EncodeJSON(out, "", "") // encoding strings and numbers cannot fail
	return append(dst, line...)
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// TextOrBase64 returns b as text if it is valid UTF-8, and base64-encoded otherwise. Both results are zero if b is nil.
func TextOrBase64(b []byte) (text *string, encoded string) {
	switch {
	case b == nil:
		return nil, ""
	case utf8.Valid(b):
		s := string(b)
		return &s, ""
	default:
		return nil, base64.StdEncoding.EncodeToString(b)
	}
}
