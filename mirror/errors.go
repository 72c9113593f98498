package mirror

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/mirror/connector"
)

// failure means that a topic can no longer be copied exactly. Every other error only delays the copy.
type failure struct {
	text string
	// suspected is set if a source broker with outdated metadata could cause the same symptom. The topic then fails
	// only if the symptom lasts for confirmTime.
	suspected bool
	deleted   bool // the source has deleted the topic
}

func (f *failure) Error() string { return f.text }

func failf(format string, args ...any) error { return &failure{text: fmt.Sprintf(format, args...)} }

func suspectf(format string, args ...any) error {
	return &failure{text: fmt.Sprintf(format, args...), suspected: true}
}

// suspectDeleted is like suspectf for a topic that the source has deleted.
func suspectDeleted(text string) error { return &failure{text: text, suspected: true, deleted: true} }

// connectError is an error whose text names the setting to check.
type connectError struct {
	text string
	// dialErr is set if a dial has failed within maxRetriedDial. kgo tries another broker only if it finds that error.
	dialErr error
}

func (e *connectError) Unwrap() error { return e.dialErr }

func (e *connectError) Error() string { return e.text }

// explain converts the error of a request to addr into one that an operator can act on.
func explain(addr string, err error) error {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if explained, ok := errors.AsType[*connectError](err); ok {
		return explained
	}
	return &connectError{text: connector.Describe(addr, err)}
}

// sourceError returns the error for the code in a response about a topic, or nil.
func sourceError(code int16) error {
	switch err := kerr.ErrorForCode(code); {
	case err == nil:
		return nil
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return errors.New("the source denies access: its user needs Read and DescribeConfigs on the topic")
	default:
		return fmt.Errorf("the source responded with %w", err)
	}
}
