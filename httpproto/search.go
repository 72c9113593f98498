package httpproto

import (
	"errors"
	"slices"

	"github.com/felixlog/felix/internal/recordfilter"
	"github.com/felixlog/felix/queue/service"
	"github.com/felixlog/felix/schemas/serde"
)

// decideJobs applies filter to the jobs that the leaders could not decide, with their decoded values if the request
// decodes them. It returns the matches, and counts the jobs that are still undecided. rest is for the next page.
func (c *call) decideJobs(
	filter *recordfilter.Filter, form encoding, jobs []service.Job,
) (matches []service.Job, undecoded int, rest []service.Job) {
	for i, j := range jobs {
		if !j.Undecided {
			matches = append(matches, j)
			continue
		}
		if j.Record == nil {
			undecoded++
			continue
		}
		fields := c.fieldsOf(&j, form)
		if errors.Is(fields.Value.Err, serde.ErrPageFull) && i > 0 {
			return matches, undecoded, jobs[i:]
		}
		if isMatch, err := filter.Match(c.ctx, fields); err != nil {
			undecoded++
		} else if isMatch {
			matches = append(matches, j)
		}
	}
	return matches, undecoded, nil
}

var errNotDecoded = errors.New("the request does not decode this part")

// fieldsOf returns a job with a record as a filter sees it. Keys are never decoded.
func (c *call) fieldsOf(j *service.Job, form encoding) *recordfilter.Record {
	r := j.Record
	fields := &recordfilter.Record{
		Key: recordfilter.Part{Data: r.Key}, Value: recordfilter.Part{Data: r.Value}, Failure: j.Failure.Text,
		Header: func(name string) []byte {
			for _, h := range slices.Backward(r.Headers) {
				if string(h.Key) == name {
					return h.Value
				}
			}
			return nil
		},
	}
	if _, hasID := serde.Split(serde.Key, r.Key, fields.Header(serde.KeyHeader)); hasID {
		fields.Key.Err = errNotDecoded
	}
	switch _, hasID := serde.Split(serde.Value, r.Value, schemaHeader(r.Headers)); {
	case !hasID:
	case form != jsonEncoding:
		fields.Value.Err = errNotDecoded
	default:
		decoded, err := c.subject.Decode(c.ctx, r.Value, schemaHeader(r.Headers))
		fields.Value = recordfilter.Part{Data: decoded.JSON, Err: err}
	}
	return fields
}
