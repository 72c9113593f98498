package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
)

// problem is an error with an HTTP status and a message for the user.
type problem struct {
	status  int
	message string
}

func (p *problem) Error() string { return p.message }

func invalid(format string, args ...any) error {
	return &problem{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

// risky returns an error after which the form offers to proceed anyway. See request.forced.
func risky(format string, args ...any) error {
	return &problem{http.StatusPreconditionRequired, fmt.Sprintf(format, args...)}
}

// warning is an error from risky that has shown a preview. Its form returns request in the field "warned".
type warning struct {
	error
	request string
}

func (w *warning) Unwrap() error { return w.error }

func notFound(format string, args ...any) error {
	return &problem{http.StatusNotFound, fmt.Sprintf(format, args...)}
}

func unavailable(format string, args ...any) error {
	return &problem{http.StatusServiceUnavailable, fmt.Sprintf(format, args...)}
}

// kafkaError returns the error in a Kafka response with the broker's message, or nil.
func kafkaError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil || message == nil || statusOf(err) == http.StatusForbidden {
		return err
	}
	return &problem{statusOf(err), *message}
}

// statusOf returns the HTTP status for an error of the console or of any front end.
func statusOf(err error) int {
	if p, ok := errors.AsType[*problem](err); ok {
		return p.status
	}
	kafkaErr, isKafka := errors.AsType[*kerr.Error](err)
	switch {
	case err == nil:
		return http.StatusOK
	case errors.Is(err, client.ErrForbidden), isKafka && strings.HasSuffix(kafkaErr.Message, "_AUTHORIZATION_FAILED"):
		return http.StatusForbidden
	case errors.Is(err, client.ErrNotFound), errors.Is(err, kerr.UnknownTopicOrPartition),
		errors.Is(err, kerr.GroupIDNotFound), errors.Is(err, kerr.TransactionalIDNotFound),
		errors.Is(err, kafka.ErrNotFound):
		return http.StatusNotFound
	case errors.Is(err, client.ErrInvalidRequest), errors.Is(err, kafka.ErrRejected), isKafka && !kafkaErr.Retriable:
		return http.StatusBadRequest
	default:
		return http.StatusServiceUnavailable
	}
}

// messageOf returns err as a sentence, or "" if err is nil.
func messageOf(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	if _, explained := errors.AsType[*problem](err); !explained && statusOf(err) == http.StatusForbidden {
		text = "you do not have the permission for this operation" + permissionHint(err)
	} else if kafkaErr, ok := errors.AsType[*kerr.Error](err); ok {
		text = strings.Replace(text, kafkaErr.Error(), kafkaErr.Description, 1) // without the name of the error code
	} else if native, ok := errors.AsType[*client.Error](err); ok && native.Message != "" {
		text = native.Message
	} else if errors.Is(err, context.DeadlineExceeded) {
		text = "the cluster did not respond in time. A node may be down"
	}
	return sentence(text)
}

// permissionHint names the permissions on the kind of resource that a Kafka broker has denied.
func permissionHint(err error) string {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return ". Reading a topic requires stream.subscribe, and changing it stream.manage. No ACL may deny the operation"
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return ". Viewing a group requires kafka.describe, moving it kafka.read, and deleting it kafka.delete"
	default:
		return ""
	}
}

// requiring replaces a denial that gives no reason by one that names the permission. Other errors are unchanged.
func (r *request) requiring(err error, a auth.Action, kind auth.ObjectKind, namespace, name string) error {
	if _, explained := errors.AsType[*problem](err); explained || statusOf(err) != http.StatusForbidden {
		return err
	}
	object := auth.Object{Kind: kind, Tenant: r.tenant(), Namespace: namespace, Name: name}
	text := fmt.Sprintf("You do not have the permission %s on %s", a, object)
	if kind == auth.StreamObject {
		text += ", or an ACL denies it"
	}
	return &problem{http.StatusForbidden, text}
}

// sentence capitalizes text and ends it with a full stop.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	if first, _, _ := strings.Cut(text, " "); !strings.ContainsAny(first, "._:-") { // not an identifier
		initial, size := utf8.DecodeRuneInString(text)
		text = string(unicode.ToUpper(initial)) + text[size:]
	}
	return strings.TrimSuffix(text, ".") + "."
}
