package apitypes

import "github.com/felixlog/felix/internal/schemaid"

// SchemaValidation describes the schema IDs that a stream requires in new records.
type SchemaValidation struct {
	Key   *SchemaSubjects `json:"key,omitempty" jsonschema_description:"Omitted if keys are not validated."`
	Value *SchemaSubjects `json:"value,omitempty" jsonschema_description:"Omitted if values are not validated."`
}

// SchemaSubjects names the subjects whose schemas a stream accepts.
type SchemaSubjects struct {
	Name     string `json:"subject"`
	IsPrefix bool   `json:"prefix,omitempty" jsonschema_description:"Every subject that starts with this name is accepted."`
}

// String describes s for a user, such as "the subject orders-value".
func (s SchemaSubjects) String() string { return schemaid.Subjects(s).String() }

// SchemaRejections summarizes the writes that a stream has rejected because of their schema IDs.
type SchemaRejections struct {
	Count      int64  `json:"count" jsonschema_description:"Batches and HTTP requests, summed over the brokers that respond, since each of them started."`
	LastUnixMs int64  `json:"last_unix_ms,omitempty"`
	LastReason string `json:"last_reason,omitempty"`
}
