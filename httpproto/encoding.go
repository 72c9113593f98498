package httpproto

import (
	"bytes"
	"encoding/base64"
	"encoding/json/jsontext"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

const (
	// fieldsBytes estimates the size of the fields that precede a record.
	fieldsBytes = 128

	undeliverableText = "the record is too large or cannot be decoded"
)

// encoding is the form of keys and values that a client has chosen. An empty one is like autoEncoding.
type encoding string

const (
	autoEncoding   encoding = "auto" // the data decides
	base64Encoding encoding = "base64"
	jsonEncoding   encoding = "json" // values are decoded by their schemas
)

func (e encoding) validate() error {
	if e != "" && e != autoEncoding && e != base64Encoding && e != jsonEncoding {
		return invalidf("encoding must be auto, base64 or json")
	}
	return nil
}

// prepareEncoding checks that the client may use e on the topic of op. Call it before a job is claimed.
func (c *call) prepareEncoding(e encoding, op *operation) error {
	if e != jsonEncoding {
		return nil
	}
	return c.openSubject(op)
}

// jobFormat appends the fields that precede those of a job's record, each with a comma.
type jobFormat func(dst []byte, j *service.Job) []byte

// noFields is the jobFormat of a read.
func noFields(dst []byte, _ *service.Job) []byte { return dst }

// encodePage encodes the first few jobs, and at least one; the others belong to the next page. An error means that
// some values have a schema_error that a repeat may not have. The objects are complete even then.
func (c *call) encodePage(e encoding, jobs []service.Job, format jobFormat) (objects [][]byte, _ error) {
	if e == jsonEncoding {
		return c.decodeValues(jobs, format)
	}
	return e.encodeAll(jobs, format, nil), nil
}

// encodeAll calls encode for each job.
func (e encoding) encodeAll(jobs []service.Job, format jobFormat, v *decodedValue) [][]byte {
	objects := make([][]byte, len(jobs))
	for i := range jobs {
		objects[i] = e.encode(&jobs[i], format, v)
	}
	return objects
}

// encode returns j as a JSON object. v replaces its value, unless either is nil. It consumes j, so that its record is
// not in memory twice.
func (e encoding) encode(j *service.Job, format jobFormat, v *decodedValue) []byte {
	out := format(append(make([]byte, 0, fieldsBytes+j.Bytes()), '{'), j)
	out = fmt.Appendf(out, `"partition":%d,"offset":%d`, j.Partition, j.Offset)
	switch {
	case j.State == service.JobFinished:
	case j.Undeliverable:
		out = appendText(append(out, ','), "error", undeliverableText)
	case j.Record == nil:
		out = appendText(append(out, ','), "error", "the record was deleted")
	default:
		out = e.appendRecord(out, j.Record, v)
	}
	*j = service.Job{}
	return append(out, '}')
}

func (e encoding) appendRecord(dst []byte, r *service.JobRecord, v *decodedValue) []byte {
	dst = strconv.AppendInt(append(dst, `,"timestamp_ms":`...), r.TimestampMs, 10)
	dst = append(e.appendField(append(dst, ','), "key", r.Key), ',')
	switch {
	case v == nil || r.Value == nil:
		dst = e.appendField(dst, "value", r.Value)
	case v.err != nil:
		dst = appendText(append(base64Encoding.appendField(dst, "value", r.Value), ','), "schema_error", v.err.Error())
	default:
		dst = fmt.Appendf(dst, `"schema_version":%d,`, v.Version)
		if v.Message != "" {
			dst = append(appendText(dst, "schema_message", v.Message), ',')
		}
		dst = fmt.Appendf(dst, `"schema_id":%d,"value_json":%s`, v.ID, v.JSON)
	}
	return e.appendHeaders(append(dst, ','), r.Headers)
}

// appendHeaders appends the field headers. Their names are text if they can be, whatever the encoding.
func (e encoding) appendHeaders(dst []byte, headers []recordbatch.RecordHeader) []byte {
	dst = append(dst, `"headers":[`...)
	for i, h := range headers {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = autoEncoding.appendField(append(dst, '{'), "name", append([]byte{}, h.Key...))
		dst = append(e.appendField(append(dst, ','), "value", h.Value), '}')
	}
	return append(dst, ']')
}

// appendField appends data as the JSON field name, or in base64 as the field name_base64. Either form has at most twice
// the size of data.
func (e encoding) appendField(dst []byte, name string, data []byte) []byte {
	isControl := func(c byte) bool { return c < ' ' && c != '\t' && c != '\n' && c != '\r' }
	inBase64 := e == base64Encoding || !utf8.Valid(data) || slices.ContainsFunc(data, isControl)
	dst = append(append(dst, '"'), name...)
	if inBase64 {
		dst = append(dst, "_base64"...)
	}
	switch {
	case data == nil:
		return append(dst, `":null`...)
	case inBase64:
		return append(base64.StdEncoding.AppendEncode(append(dst, `":"`...), data), '"')
	}
	dst, _ = jsontext.AppendQuote(append(dst, `":`...), data) // fails only if data is not UTF-8
	return dst
}

func appendText(dst []byte, name, text string) []byte {
	dst, _ = jsontext.AppendQuote(fmt.Appendf(dst, `"%s":`, name), text) // invalid UTF-8 is replaced despite the error
	return dst
}

// maxClaimConversion is the time after which a claim converts no further page.
const maxClaimConversion = 10 * time.Second

var errClaimTooSlow = errcode.New(errcode.Overloaded,
	"the value may be valid, but decoding the earlier jobs took too long: claim fewer at a time")

// claimResponse converts claimed jobs. Unlike a read, it cannot leave any for the next request, because each has used
// an attempt. Further pages are therefore converted while the response is written, so that only one is in memory.
func (c *call) claimResponse(e encoding, jobs []service.Job, visibility time.Duration) response {
	const lastField = `"visibility_ms":%d`
	// The worker needs its receipts well before the claims end, and before the server stops writing the response.
	deadline := time.Now().Add(min(visibility/2, maxClaimConversion))
	first, _ := c.encodePage(e, jobs, appendClaimed) // even after an error, the worker needs the receipts
	if len(first) == len(jobs) {
		return c.recordsResponse("jobs", first, lastField, visibility.Milliseconds())
	}
	// appendPage removes the converted jobs, and ends the body after the last.
	appendPage := func(dst []byte, objects [][]byte) []byte {
		dst = append(dst, bytes.Join(objects, []byte(","))...)
		if jobs = jobs[len(objects):]; len(jobs) == 0 {
			dst = fmt.Appendf(dst, "],"+lastField+"}\n", visibility.Milliseconds())
		}
		_ = c.chargeQuota(metadata.ConsumerByteRate, len(dst)) // it rejects the next request
		return dst
	}
	next := func() []byte {
		if len(jobs) == 0 || c.ctx.Err() != nil {
			return nil
		}
		c.s.memory.Resize(&c.memory, service.PageBytes) // for the jobs that are left
		var objects [][]byte
		if time.Now().Before(deadline) {
			objects, _ = c.encodePage(e, jobs, appendClaimed)
		} else {
			objects = e.encodeAll(jobs, appendClaimed, &decodedValue{err: errClaimTooSlow})
		}
		page := appendPage([]byte(","), objects)
		c.s.memory.Resize(&c.memory, service.PageBytes+int64(cap(page)))
		return page
	}
	return response{status: http.StatusOK, body: appendPage([]byte(`{"jobs":[`), first), nextPart: next}
}
