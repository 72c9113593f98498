package recordio

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/recordfilter"
	"github.com/felixlog/felix/schemas/serde"
)

// maxDecodeWarnings limits the warnings of one command. Other binary data can resemble any number of schema IDs.
const maxDecodeWarnings = 5

// Record is a record to print. A key or value that was decoded has been replaced by its JSON text.
type Record struct {
	kgo.Record
	keySchema, valueSchema *SchemaJSON
}

// fields returns r as a filter sees it.
func (r *Record) fields() *recordfilter.Record {
	part := func(data []byte, s *SchemaJSON) recordfilter.Part {
		if s != nil && s.Error != "" {
			return recordfilter.Part{Err: errors.New(s.Error)}
		}
		return recordfilter.Part{Data: data}
	}
	return &recordfilter.Record{
		Key: part(r.Key, r.keySchema), Value: part(r.Value, r.valueSchema),
		Header: func(name string) []byte { return lastHeader(&r.Record, name) },
	}
}

func lastHeader(r *kgo.Record, name string) (value []byte) {
	for _, h := range r.Headers {
		if h.Key == name {
			value = h.Value
		}
	}
	return value
}

// SchemaJSON identifies the schema of a key or value. If Error is set, the data was not decoded.
type SchemaJSON struct {
	ID    string `json:"id"` // or the GUID
	Type  string `json:"type,omitempty"`
	Error string `json:"error,omitempty"`
}

// Decoder decodes keys and values that carry a schema ID. Until it is opened, it leaves records unchanged. It is not
// safe for concurrent use.
type Decoder struct {
	disabled bool
	app      *cli.App
	registry *cli.Registry
	decode   func(data, header []byte) *serde.Decoded
	warned   map[string]bool // by schema ID; nil if the output includes the errors
}

// Register adds --no-decode to fl.
func (d *Decoder) Register(fl *pflag.FlagSet) {
	fl.BoolVar(&d.disabled, "no-decode", false, "print keys and values as stored, even if they carry a schema ID")
}

// Open selects the registry of cmd, if there is one. With warn, failures to decode are reported on standard error.
func (d *Decoder) Open(a *cli.App, cmd *cobra.Command, warn bool) error {
	if d.disabled {
		return nil
	}
	registry, err := a.OpenRegistry(cmd)
	if errors.Is(err, cli.ErrNoRegistry) {
		return nil
	} else if err != nil {
		return err
	}
	decoder := serde.NewDecoder(registry.Client)
	d.app, d.registry = a, registry
	d.decode = func(data, header []byte) *serde.Decoded { return decoder.Decode(cmd.Context(), data, header) }
	if warn {
		d.warned = map[string]bool{}
	}
	return nil
}

// Close closes the connections to the registry.
func (d *Decoder) Close() {
	if d.registry != nil {
		d.registry.Close()
	}
}

// Decode returns the printable form of r.
func (d *Decoder) Decode(r *kgo.Record) *Record {
	out := &Record{Record: *r}
	if d.registry != nil {
		out.Key, out.keySchema = d.decodeField(r, r.Key, serde.KeyHeader)
		out.Value, out.valueSchema = d.decodeField(r, r.Value, serde.ValueHeader)
	}
	return out
}

func (d *Decoder) decodeField(r *kgo.Record, data []byte, headerName string) ([]byte, *SchemaJSON) {
	decoded := d.decode(data, lastHeader(r, headerName))
	if decoded == nil {
		return data, nil
	}
	s := &SchemaJSON{ID: decoded.ID, Type: string(decoded.Type)}
	if decoded.Err == nil {
		return decoded.JSON, s
	}
	s.Error = cli.RegistryError(decoded.Err).Error()
	if d.warned != nil && !d.warned[s.ID] && len(d.warned) < maxDecodeWarnings {
		d.warned[s.ID] = true
		d.app.Warnf("record %d:%s is not decoded: %s (-o json shows the reason for every record)", r.Partition,
			cli.IntOrDash(r.Offset), s.Error)
	}
	return data, s
}

// FieldEncoder encodes keys or values with the schema that its flags select.
type FieldEncoder struct {
	flag, subject, message string
	version                int
	encoder                *serde.Encoder // nil without a subject
}

// Register adds flag, and those for its version and its message. field names the data in their help.
func (e *FieldEncoder) Register(fl *pflag.FlagSet, flag, field string) {
	e.flag = flag
	fl.StringVar(&e.subject, flag, "", "read each "+field+" as JSON and encode it with the schema of this `subject`")
	fl.IntVar(&e.version, flag+"-version", -1, "version of --"+flag+"; -1 is the latest")
	fl.StringVar(&e.message, flag+"-message", "", "`name` of the Protobuf message in --"+flag+"; defaults to the first")
}

// Load fetches the schema, if the flags name one. It must precede Encode.
func (e *FieldEncoder) Load(ctx context.Context, a *cli.App, cmd *cobra.Command) error {
	if e.subject == "" {
		if cmd.Flags().Changed(e.flag) || e.version != -1 || e.message != "" {
			return cli.UsageErrorf("--%s must name a subject", e.flag)
		}
		return nil
	}
	registry, err := a.OpenRegistry(cmd)
	if err != nil {
		return err
	}
	defer registry.Close()
	e.encoder, err = serde.NewEncoder(ctx, registry.Client, e.subject, e.version)
	return cli.WithOp("--"+e.flag, cli.RegistryError(err))
}

// Encode converts JSON by the schema, if there is one. It leaves null data unchanged, so that a tombstone stays one.
func (e *FieldEncoder) Encode(data []byte) ([]byte, error) {
	if e.encoder == nil || data == nil {
		return data, nil
	}
	out, err := e.encoder.Encode(data, e.message)
	if err != nil {
		return nil, cli.UsageErrorf("cannot encode %#.60q with --%s %s: %w", data, e.flag, e.subject, err)
	}
	return out, nil
}
