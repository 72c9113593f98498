package console

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/routing"
	"github.com/felixlog/felix/schemas/format"
	"github.com/felixlog/felix/schemas/serde"
)

// keyHashes holds the partitioners that differ from the Kafka client's default, murmur2.
var keyHashes = map[string]func([]byte, uint32) uint32{"modulo": routing.Modulo, "jump_hash": routing.Jump}

// publishValue returns the value to publish. Browsers send the line breaks of a text area as CRLF.
func publishValue(r *request) string { return r.textArea("value") }

// headerLines returns the lines of the field "headers", without the white space around names and values.
func headerLines(r *request) (lines []string) {
	for line := range strings.Lines(r.value("headers")) {
		if name, value, ok := strings.Cut(line, "="); ok {
			line = strings.TrimSpace(name) + "=" + strings.TrimSpace(value)
		}
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

func publishCommand(r *request) command {
	c := felixctl("produce").arg(streamName(r)).flag("partition", r.value("shard"))
	for _, line := range headerLines(r) {
		c = c.flag("header", line)
	}
	c = c.flag("key", r.raw("key"))
	for _, field := range []string{keySchemaField, valueSchemaField} {
		if subject := r.raw(field); subject != rawEncoding && (field == valueSchemaField || r.raw("key") != "") {
			c = c.flag(field, subject).flag(field+"-message", r.value(field+"-message"))
		}
	}
	switch value := publishValue(r); {
	case r.value("tombstone") != "":
		return c.on("null", true)
	case value == "":
		return c.flag("file", "/dev/null").on("whole", true)
	case len(value) > previewBytes:
		return c.flag("file", "FILE").on("whole", true)
	default:
		return c.arg(value)
	}
}

// parseRecord returns the record in the publish form.
func parseRecord(r *request, shards int) (client.Record, error) {
	rec := client.Record{Value: []byte(publishValue(r))}
	if r.raw("key") != "" {
		rec.Key = []byte(r.raw("key"))
	}
	if r.value("tombstone") != "" {
		if rec.Key == nil || len(rec.Value) > 0 {
			return rec, invalid("A tombstone has a key and no value.")
		}
		rec.Value = nil
	}
	for _, line := range headerLines(r) {
		name, value, ok := strings.Cut(line, "=")
		if !ok || name == "" {
			return rec, invalid("Write each header as name=value, on its own line.")
		}
		rec.Headers = append(rec.Headers, client.Header{Key: name, Value: []byte(value)})
	}
	if r.value("shard") == "" {
		return rec, nil
	}
	shard, err := parseShard(r.value("shard"), shards)
	rec.Shard = new(uint32(shard))
	return rec, err
}

// The fields that choose between a schema and raw bytes. They are named after felixctl's flags.
const keySchemaField, valueSchemaField, rawEncoding = "key-schema", "schema", "raw"

// partSchema is the latest schema that the default strategy of Kafka's serializers gives a topic's keys or values.
type partSchema struct {
	schemaVersion
	Name, Field string
	Unknown     string // why the console cannot tell whether there is one
	missing     bool
}

func (r *request) topicSchemas(page *streamPage) []partSchema {
	parts := []partSchema{{Name: "key", Field: keySchemaField}, {Name: "value", Field: valueSchemaField}}
	for i := range parts {
		p := &parts[i]
		err := getFromRegistry(r.ctx, r, &p.schemaVersion, "subjects", page.Name+"-"+p.Name, "versions", "latest")
		if p.missing = statusOf(err) == http.StatusNotFound; !p.missing {
			p.Unknown = messageOf(err)
		}
	}
	return parts
}

func loadPublish(r *request) (any, error) {
	page, err := r.loadStream("publish")
	if err == nil {
		page.Body = r.topicSchemas(page)
	}
	return page, err
}

// encodeRecord encodes the key and the value with the topic's schemas, unless the user has chosen raw bytes.
func (r *request) encodeRecord(page *streamPage, rec *client.Record) error {
	for _, p := range r.topicSchemas(page) {
		data, header := &rec.Value, serde.ValueHeader
		if p.Field == keySchemaField {
			data, header = &rec.Key, serde.KeyHeader
		}
		// One record without a schema ID stops the consumers of a topic that has a schema, so raw bytes need a choice.
		switch choice := r.raw(p.Field); {
		case *data == nil || choice == rawEncoding || p.missing && choice == "":
		case p.missing:
			return invalid("The subject %s no longer exists. Publish again to send the %s as raw bytes.", choice, p.Name)
		case p.Unknown != "":
			return invalid("The %s may need a schema. Confirm that you want to publish it as raw bytes.", p.Name)
		case slices.ContainsFunc(rec.Headers, func(h client.Header) bool { return h.Key == header }):
			// Readers would take the schema from the header, and the ID at the start for data.
			return invalid("Remove the header %s, or publish the %s as raw bytes.", header, p.Name)
		default:
			if err := r.encodePart(p, data); err != nil {
				return err
			}
		}
	}
	return nil
}

// maxEncodings limits the publishes that hold a schema's text while they fetch it or wait for a parser.
const maxEncodings = 8

func (r *request) encodePart(p partSchema, data *[]byte) error {
	slots, slot := r.console.encodings, &budget.Reservation{Owner: r.owner()}
	if err := slots.Acquire(r.ctx, slot, 1); err != nil {
		return errRegistryUnavailable
	}
	defer slots.Release(slot)
	unparsed, err := serde.FetchVersion(r.ctx, newRegistryClient(r), p.Subject, p.Version)
	if err != nil {
		return registryError(err)
	}
	release, err := r.acquireParser(r.ctx)
	if err != nil {
		return err
	}
	defer release()
	encoder, err := unparsed.NewEncoder()
	if err != nil {
		return registryError(err)
	}
	*data, err = encoder.EncodeLimited(*data, r.value(p.Field+"-message"))
	switch {
	case errors.Is(err, format.ErrTooLarge):
		return invalid("For the console, the %s is %s. Publish it with this form's felixctl command.", p.Name, err)
	case err != nil:
		return invalid("The %s does not match version %d of %s: %s", p.Name, p.Version, p.Subject, err)
	}
	return nil
}

func publish(r *request) (outcome, error) {
	page, err := r.loadStream("publish")
	if err != nil {
		return outcome{}, err
	}
	if err := page.checkWritable(); err != nil {
		return outcome{}, err
	}
	rec, err := parseRecord(r, page.Shards)
	if err != nil {
		return outcome{}, err
	}
	if rec.Value == nil && page.Topic == "" {
		return outcome{}, invalid("A tombstone requires a topic that Kafka clients can use.")
	}
	if err := r.encodeRecord(page, &rec); err != nil {
		return outcome{}, err
	}
	send := r.publishNative
	if page.Topic != "" {
		send = r.produce
	}
	ack, err := send(page, rec)
	if err != nil {
		return outcome{}, r.explainRejection(err, page, rec)
	}
	if ack.Offset == client.NoOffset {
		return outcome{message: fmt.Sprintf("Published a record to partition %d.", ack.Shard), next: page.Link}, nil
	}
	return outcome{
		message: fmt.Sprintf("Published a record to partition %d at offset %d.", ack.Shard, ack.Offset), next: page.Link,
	}, nil
}

// explainRejection returns the cause and remedy of a failed publish. The Kafka client drops the broker's message.
func (r *request) explainRejection(err error, page *streamPage, rec client.Record) error {
	config := func(name string) topicConfigs {
		configs, _ := describeConfigs(r, []string{page.Topic}, name) // a publisher may lack the permission
		return configs[page.Topic]
	}
	switch {
	case errors.Is(err, kerr.MessageTooLarge), errors.Is(err, kerr.RecordListTooLarge):
		limit := "max.message.bytes"
		if c := config(limit).Find(limit); c != nil {
			limit += " of " + c.Readable()
		}
		return invalid("The record is larger than the topic's %s. Its value has %s. "+
			"Publish less, or raise the limit under Settings.", limit, plural(int64(len(rec.Value)), "byte"))
	case !errors.Is(err, kerr.InvalidRecord):
		return r.requiring(err, auth.StreamPublish, auth.StreamObject, page.Namespace, page.Stream.Stream)
	case rec.Key == nil && config(configCleanup).hasPolicy("compact"):
		return invalid("The topic is compacted, so every record needs a key. Enter one.")
	case page.SchemaValidation != nil:
		return invalid("The topic rejected the record, probably because it validates schema IDs. " +
			"Choose a schema of the subject that this page names.")
	case rec.Key == nil:
		return invalid("The topic rejected the record. A compacted topic needs a key, so enter one, or check the headers.")
	default:
		return invalid("The topic rejected the record. Check any headers that delay its delivery, " +
			"and the topic's max.decompressed.message.bytes.")
	}
}

func (r *request) publishNative(page *streamPage, rec client.Record) (client.Ack, error) {
	native, err := r.nativeFor(auth.KafkaWrite, nativeName(page.Stream))
	if err != nil {
		return client.Ack{}, err
	}
	opts := client.PublisherOptions{DeliveryTimeout: requestTimeout, AckOnCommit: true}
	if !page.Durable {
		opts.Guarantee = client.AtMostOnce
	}
	publisher, err := native.NewPublisher(nativeName(page.Stream), opts)
	if err != nil {
		return client.Ack{}, err
	}
	defer func() { _ = publisher.Close(r.ctx) }() // Publish reports the outcome
	return publisher.Publish(r.ctx, rec)
}

// produce uses a new client, because closing it is the only way to stop the retries of an idempotent producer.
func (r *request) produce(page *streamPage, in client.Record) (ack client.Ack, err error) {
	rec := &kgo.Record{Topic: page.Topic, Key: in.Key, Value: in.Value}
	for _, h := range in.Headers {
		rec.Headers = append(rec.Headers, kgo.RecordHeader{Key: h.Key, Value: h.Value})
	}
	opts := []kgo.Opt{kgo.ProducerBatchMaxBytes(2 * maxFormBytes), kgo.ProducerBatchCompression(kgo.NoCompression())}
	if in.Shard != nil {
		rec.Partition = int32(*in.Shard)
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	} else if route, ok := keyHashes[page.Partitioner]; ok {
		hash := func(key []byte, shards int) int { return int(route(key, uint32(shards))) }
		opts = append(opts, kgo.RecordPartitioner(kgo.StickyKeyPartitioner(hash)))
	}
	producer, err := r.newKafkaClient(opts...)
	if err != nil {
		return ack, err
	}
	defer producer.Close()
	result := make(chan error, 1)
	producer.Produce(r.ctx, rec, func(_ *kgo.Record, err error) { result <- err })
	select {
	case err := <-result:
		return client.Ack{Shard: uint32(rec.Partition), Offset: rec.Offset}, err //nolint:gosec // unused after an error
	case <-r.ctx.Done():
		return ack, r.ctx.Err()
	}
}
