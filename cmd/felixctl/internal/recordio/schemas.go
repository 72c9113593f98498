package recordio

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/recordfilter"
	"github.com/felixlog/felix/schemas/format"
	"github.com/felixlog/felix/schemas/serde"
)

// maxDecodeWarnings limits the warnings of one command. Other binary data can resemble any number of schema IDs.
const maxDecodeWarnings = 5

// Record is a record to print. A key or value that was decoded has been replaced by its JSON text.
type Record struct {
	kgo.Record
	keySchema, valueSchema *SchemaJSON
}

// Fields returns r as a filter sees it.
func (r *Record) Fields() *recordfilter.Record {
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
	ID   string `json:"id"` // or the GUID
	Type string `json:"type,omitempty"`
	// Fingerprint and Message select the same schema and Protobuf message when produce encodes the data again.
	Fingerprint string `json:"fingerprint,omitempty"`
	Message     string `json:"message,omitempty"`
	Error       string `json:"error,omitempty"`
}

// Decoder decodes keys and values that carry a schema ID. Until it is opened, it leaves records unchanged. It is not
// safe for concurrent use.
type Decoder struct {
	// Topic is the source of the records. Its subjects decide whether a key or a number starts with a schema ID.
	Topic string

	disabled bool
	app      *cli.App
	registry *cli.Registry
	decode   func(part serde.Part, data, header []byte) *serde.Decoded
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
	d.decode = func(part serde.Part, data, header []byte) *serde.Decoded {
		return decoder.Decode(cmd.Context(), d.Topic, part, data, header)
	}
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
		out.Key, out.keySchema = d.decodeField(r, serde.Key, r.Key, serde.KeyHeader)
		out.Value, out.valueSchema = d.decodeField(r, serde.Value, r.Value, serde.ValueHeader)
	}
	return out
}

func (d *Decoder) decodeField(r *kgo.Record, part serde.Part, data []byte, headerName string) ([]byte, *SchemaJSON) {
	decoded := d.decode(part, data, lastHeader(r, headerName))
	if decoded == nil {
		return data, nil
	}
	s := &SchemaJSON{
		ID: decoded.ID, Type: string(decoded.Type), Fingerprint: decoded.Fingerprint, Message: decoded.Message,
	}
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
	header                 string // in which a record can name the field's schema
	version                int
	// These are nil without a subject.
	registry *cli.Registry
	encoder  *serde.Encoder
	// encoderFor finds a version by its fingerprint. It is nil if the flags name a version.
	encoderFor func(fingerprint string) (*serde.Encoder, error)
}

// Register adds flag, and those for its version and its message.
func (e *FieldEncoder) Register(fl *pflag.FlagSet, flag string, part serde.Part) {
	e.flag, e.header = flag, serde.ValueHeader
	if part == serde.Key {
		e.header = serde.KeyHeader
	}
	fl.StringVar(&e.subject, flag, "",
		"read each "+part.String()+" as JSON and encode it with the schema of this `subject`")
	fl.IntVar(&e.version, flag+"-version", -1, "version of --"+flag+"; -1 is the latest")
	fl.StringVar(&e.message, flag+"-message", "", "`name` of the Protobuf message in --"+flag+"; defaults to the first")
}

// Load fetches the schema, if the flags name one. headers are those that every record gets. It must precede Encode, and
// the caller must call Close.
func (e *FieldEncoder) Load(a *cli.App, cmd *cobra.Command, headers []kgo.RecordHeader) (err error) {
	hasVersion := cmd.Flags().Changed(e.flag + "-version")
	switch {
	case e.subject == "" && (cmd.Flags().Changed(e.flag) || e.version != -1 || e.message != ""):
		return cli.UsageErrorf("--%s must name a subject", e.flag)
	case e.subject == "":
		return nil
	case lastHeader(&kgo.Record{Headers: headers}, e.header) != nil:
		// Readers would take the schema from the header, and the ID at the start for data.
		return cli.UsageErrorf("give either --%s or the header %s", e.flag, e.header)
	}
	if e.registry, err = a.OpenRegistry(cmd); err != nil {
		return err
	}
	if e.encoder, err = serde.NewEncoder(cmd.Context(), e.registry.Client, e.subject, e.version); err != nil {
		return cli.WithOp("--"+e.flag, cli.RegistryError(err))
	}
	if e.message != "" && e.encoder.Type() != format.Protobuf {
		return cli.UsageErrorf("--%s-message applies only to Protobuf, but %s is %s", e.flag, e.subject, e.encoder.Type())
	}
	if !hasVersion {
		versions := serde.NewVersions(e.registry.Client, e.subject)
		e.encoderFor = func(fingerprint string) (*serde.Encoder, error) {
			return versions.Encoder(cmd.Context(), fingerprint)
		}
	}
	return nil
}

// Close closes the connections to the registry.
func (e *FieldEncoder) Close() {
	if e.registry != nil {
		e.registry.Close()
	}
}

// Encode converts JSON by the schema, if there is one. It leaves null data unchanged, so that a tombstone stays one.
// source is the schema with which consume has decoded the data, or nil.
func (e *FieldEncoder) Encode(data []byte, source *SchemaJSON) (_ []byte, err error) {
	if e.encoder == nil || data == nil {
		return data, nil
	}
	encoder, message := e.encoder, e.message
	if source != nil {
		if encoder, err = e.encoderOf(source); err != nil {
			return nil, err
		}
		if message, err = e.messageOf(source, encoder); err != nil {
			return nil, err
		}
	}
	out, err := encoder.Encode(data, message)
	if err != nil {
		return nil, cli.UsageErrorf("cannot encode %#.60q with --%s %s: %w", data, e.flag, e.subject, err)
	}
	return out, nil
}

// encoderOf returns the version that a decoded field keeps. Another one could add defaults to it, or reject it.
func (e *FieldEncoder) encoderOf(source *SchemaJSON) (*serde.Encoder, error) {
	switch {
	case source.Error != "":
		return nil, cli.UsageErrorf("--%s cannot encode data that consume has not decoded: %.200s", e.flag,
			cli.EscapeUnprintable(source.Error))
	case source.Fingerprint == "" || e.encoderFor == nil:
		return e.encoder, nil
	}
	encoder, err := e.encoderFor(source.Fingerprint)
	if errors.Is(err, serde.ErrNoSuchVersion) {
		return nil, cli.UsageErrorf("no version of %s equals the record's schema, which has the ID %.40s in its source: "+
			"register it, or pass --%s-version to convert every record", e.subject, cli.EscapeUnprintable(source.ID), e.flag)
	}
	return encoder, cli.WithOp("--"+e.flag, cli.RegistryError(err))
}

// messageOf returns the message that a decoded field keeps. Messages with the same fields have the same JSON, so any
// other choice could succeed and change the record's meaning.
func (e *FieldEncoder) messageOf(source *SchemaJSON, encoder *serde.Encoder) (string, error) {
	switch {
	case encoder.Type() != format.Protobuf:
		return "", nil
	case source.Message == "" && e.message == "" && source.Type == string(format.Protobuf):
		return "", cli.UsageErrorf("the record does not name its Protobuf message: export it again, or pass --%s-message",
			e.flag)
	case source.Message == "":
		return e.message, nil
	case e.message != "" && encoder.FullMessageName(e.message) != source.Message:
		return "", cli.UsageErrorf("the record is a %.200s, but --%s-message is %s: omit that flag",
			cli.EscapeUnprintable(source.Message), e.flag, e.message)
	}
	return source.Message, nil
}
