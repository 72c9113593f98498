package ctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Exit statuses, as documented in docs/reference/felixctl.md.
const (
	exitOK          = 0
	exitFailure     = 1
	exitUsage       = 2
	exitUnreachable = 3
	exitRejected    = 4
	exitNotFound    = 5
	exitInterrupted = 130 // 128 + SIGINT, the shell convention
)

// @ attaches a process exit status to an error.
type statusError struct {
	status int
	err    error
}

// @ returns the message of the wrapped error.
func (e *statusError) Error() string { return e.err.Error() }

// @ returns the wrapped error.
func (e *statusError) Unwrap() error { return e.err }

func usageErrorf(format string, args ...any) error {
	return &statusError{status: exitUsage, err: fmt.Errorf(format, args...)}
}

func notFoundErrorf(format string, args ...any) error {
	return &statusError{status: exitNotFound, err: fmt.Errorf(format, args...)}
}

func rejectedErrorf(format string, args ...any) error {
	return &statusError{status: exitRejected, err: fmt.Errorf(format, args...)}
}

func unreachableErrorf(format string, args ...any) error {
	return &statusError{status: exitUnreachable, err: fmt.Errorf(format, args...)}
}

func interruptedErrorf(format string, args ...any) error {
	return &statusError{status: exitInterrupted, err: fmt.Errorf(format, args...)}
}

// @ wraps an error and replaces its message with user-facing text.
type messageError struct {
	text  string
	cause error
}

// @ returns the replacement message.
func (s *messageError) Error() string { return s.text }

// @ returns the wrapped error.
func (s *messageError) Unwrap() error { return s.cause }

// @ returns the exit status attached to err, or derives one from the type of err.
func exitStatusOf(err error) int {
	var s *statusError
	var kafkaErr *kerr.Error
	var network net.Error
	var file *fs.PathError
	switch {
	case errors.As(err, &s):
		return s.status
	case errors.As(err, &file):
		return exitFailure // checked first because the wrapped syscall.Errno also implements net.Error
	case errors.As(err, &kafkaErr):
		if isKafkaNotFound(kafkaErr) {
			return exitNotFound
		}
		return exitRejected
	case errors.As(err, &network), errors.Is(err, context.DeadlineExceeded):
		return exitUnreachable
	default:
		return exitFailure
	}
}

// @ reports whether err means that the reader closed standard output, as head does.
func isBrokenPipe(err error) bool {
	var file *fs.PathError
	return errors.As(err, &file) && errors.Is(file, syscall.EPIPE)
}

func isKafkaNotFound(e *kerr.Error) bool {
	return errors.Is(e, kerr.UnknownTopicOrPartition) || errors.Is(e, kerr.UnknownTopicID) || errors.Is(e, kerr.GroupIDNotFound)
}

// @ converts an error from the Kafka operation op into a user-facing error with a hint and an exit status. message is
// the broker's error message, if any. It returns nil if err is nil.
func kafkaError(op string, err error, message string) error {
	if err == nil {
		return nil
	}
	text := message
	var k *kerr.Error
	if errors.As(err, &k) {
		if text == "" {
			text = k.Description
		}
		text = fmt.Sprintf("%s (%s)", text, k.Message)
	} else if text == "" {
		text = err.Error()
		var shards *kadm.ShardErrors
		if errors.As(err, &shards) && len(shards.Errs) > 0 {
			text = shards.Errs[0].Err.Error() // hide how kadm split the request across brokers
		}
	}
	if hint := kafkaHint(err); hint != "" {
		text += ": " + hint
	}
	return &statusError{status: exitStatusOf(err), err: &messageError{text: op + ": " + text, cause: err}}
}

// @ returns a suggested fix for common Kafka errors, or "" if there is none.
func kafkaHint(err error) string {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return "see felixctl topic list, or create it with felixctl topic create; in-memory streams (--durable=false) are not visible to Kafka clients: use felixctl pub and sub"
	case errors.Is(err, kerr.TopicAlreadyExists):
		return "pass --if-not-exists to ignore this error"
	case errors.Is(err, kerr.InvalidReplicationFactor):
		return "the replication factor cannot exceed the number of nodes"
	case errors.Is(err, kerr.InvalidTopicException):
		return "use 1 to 249 of the characters a-z, A-Z, 0-9, '.', '_' and '-'; the names . and .. are not allowed"
	case errors.Is(err, kerr.UnsupportedSaslMechanism), errors.Is(err, kerr.IllegalSaslState):
		return "the listener does not use SASL/PLAIN: omit --tenant and --token, or choose another listener with --brokers"
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return "check --tenant and --token"
	case errors.Is(err, kerr.GroupIDNotFound):
		return "see felixctl group list"
	case errors.Is(err, kerr.NonEmptyGroup), errors.Is(err, kerr.UnknownMemberID), errors.Is(err, kerr.StaleMemberEpoch):
		return "the group has members: stop them first"
	case errors.Is(err, kerr.GroupSubscribedToTopic):
		return "members of the group are subscribed to the topic: stop them first"
	case errors.Is(err, kerr.TopicAuthorizationFailed), errors.Is(err, kerr.ClusterAuthorizationFailed), errors.Is(err, kerr.GroupAuthorizationFailed):
		return "your credentials lack the required permission"
	case errors.Is(err, kerr.MessageTooLarge):
		return "raise the topic's max.message.bytes (felixctl topic config NAME --set max.message.bytes=N)"
	default:
		return ""
	}
}
