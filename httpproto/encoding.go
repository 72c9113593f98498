package httpproto

import (
	"bytes"
	"encoding/base64"
	"encoding/json/jsontext"
)

// encoding is the form of keys and values that a client has chosen. If it is empty or "auto", the data decides.
type encoding string

const (
	base64Encoding encoding = "base64"
	jsonEncoding   encoding = "json" // values are decoded by their schemas
)

func (e encoding) validate() error {
	if e != "" && e != "auto" && e != base64Encoding && e != jsonEncoding {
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

// applyEncoding converts the records of a result in place. Leaders always use the automatic encoding. An error means
// that some values have a schema_error that a repeat may not have. The records are complete even then.
func (c *call) applyEncoding(e encoding, records [][]byte) error {
	switch e {
	case jsonEncoding:
		return c.decodeValues(records)
	case base64Encoding:
		for i := range records {
			records[i] = fieldsInBase64(fieldsInBase64(records[i], "key"), "value")
		}
	}
	return nil
}

// fieldsInBase64 replaces each field name in the output of encodeRecord with name_base64.
func fieldsInBase64(record []byte, name string) []byte {
	label := []byte(`,"` + name + `":`) // cannot occur within a string, whose quotes are escaped
	if !bytes.Contains(record, label) {
		return record
	}
	var out []byte
	for {
		before, rest, found := bytes.Cut(record, label)
		out = append(out, before...)
		if !found {
			return out
		}
		out = append(out, `,"`+name+`_base64":`...)
		n := quotedLength(rest)
		if n > 0 {
			data, _ := jsontext.AppendUnquote(nil, rest[:n]) // appendField has quoted it
			out = append(base64.StdEncoding.AppendEncode(append(out, '"'), data), '"')
		}
		record = rest[n:]
	}
}

// quotedLength returns the length of the JSON string at the start of text, or 0 if there is none.
func quotedLength(text []byte) int {
	if len(text) == 0 || text[0] != '"' {
		return 0
	}
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return 0
}
