package api

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"io"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/textfile"
)

// Request body limits.
const (
	maxBodyBytes       = 1 << 20
	maxPublicBodyBytes = 16 << 10
	maxDepth           = 16
	maxValues          = 16 << 10 // JSON values; several times the size of the largest batch request
)

// readBody decodes the request's JSON object into v and refreshes c.image. It returns a 415 error for the wrong
// content type, 413 for an oversized body and 400 for invalid JSON. On success the call holds a worker slot until its
// handler returns. An unknown field is an error if the route is strict.
func (c *call) readBody(v any) error {
	r := c.request
	if err := checkContentType(r); err != nil {
		return err
	}
	tooLarge := newError(http.StatusRequestEntityTooLarge, codeTooLarge, "request body exceeds %d bytes", maxBodyBytes)
	if r.ContentLength > maxBodyBytes {
		return tooLarge
	}
	if err := c.acquireAccountSlot(); err != nil {
		return err
	}
	since := len(c.releases)
	if err := c.startReading(); err != nil {
		return err
	}
	text, err := io.ReadAll(http.MaxBytesReader(c.writer, r.Body, maxBodyBytes))
	var over *http.MaxBytesError
	switch {
	case errors.As(err, &over):
		return tooLarge
	case err != nil:
		return badRequest("failed to read request body")
	}
	// Clear the deadline. net/http keeps a background read open while the handler runs, and a timeout there would
	// cancel the request.
	if err := c.setReadDeadline(time.Time{}); err != nil {
		return err
	}
	release, err := acquireSlot(c.ctx, c.server.workerSlots)
	if err != nil {
		return err
	}
	err = decodeBody(text, v, c.route.decodeOptions())
	c.releaseFrom(since)
	c.deferRelease(release)
	// The client controls how long the body takes to arrive, and a role's policies may have changed meanwhile.
	// Authorize against the current image.
	c.body = v
	return cmp.Or(c.refresh(), err)
}

// readPublicBody is readBody for callers that have not authenticated. It uses none of the shared slots, which they
// could exhaust, and accepts only a small body instead.
func (c *call) readPublicBody(v any) error {
	if err := checkContentType(c.request); err != nil {
		return err
	}
	text, err := c.readPublicBytes()
	if err != nil {
		return err
	}
	return decodeBody(text, v, c.route.decodeOptions())
}

func (c *call) readPublicBytes() ([]byte, error) {
	if err := c.setReadDeadline(time.Now().Add(bodyTimeout)); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(c.request.Body, maxPublicBodyBytes+1))
	switch {
	case err != nil:
		return nil, badRequest("failed to read request body")
	case len(text) > maxPublicBodyBytes:
		return nil, newError(http.StatusRequestEntityTooLarge, codeTooLarge,
			"request body exceeds %d bytes", maxPublicBodyBytes)
	}
	return text, c.setReadDeadline(time.Time{})
}

func checkContentType(r *http.Request) error {
	kind, params, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	charset := params["charset"]
	if err != nil || kind != "application/json" || charset != "" && charset != "utf-8" && charset != "UTF-8" {
		return newError(http.StatusUnsupportedMediaType, codeUnsupportedType, "Content-Type must be application/json")
	}
	if e := r.Header.Get("Content-Encoding"); e != "" && e != "identity" {
		return newError(http.StatusUnsupportedMediaType, codeUnsupportedType, "Content-Encoding is not supported")
	}
	return nil
}

// acquireAccountSlot limits the concurrent requests of one account, meaning a principal within a tenant. It waits for
// a slot and holds it until the handler returns, so that one account cannot use all of the server's slots.
func (c *call) acquireAccountSlot() error {
	id := c.identity
	if id == nil {
		return nil
	}
	release, err := c.server.accountSlots.acquire(c.ctx, id.Tenant+"/"+id.Principal)
	if err != nil {
		return err
	}
	c.deferRelease(release)
	return nil
}

// startReading acquires the per-IP and server-wide read slots and sets the deadline for reading the body.
func (c *call) startReading() error {
	s := c.server
	host, _, err := net.SplitHostPort(c.request.RemoteAddr)
	if err != nil {
		host = c.request.RemoteAddr
	}
	if ip, err := netip.ParseAddr(host); err != nil || !ip.Unmap().IsLoopback() {
		release, err := s.addressSlots.acquire(c.ctx, host)
		if err != nil {
			return err
		}
		c.deferRelease(release)
	}
	release, err := acquireSlot(c.ctx, s.readSlots)
	if err != nil {
		return err
	}
	c.deferRelease(release)
	return c.setReadDeadline(time.Now().Add(bodyTimeout))
}

func (c *call) setReadDeadline(at time.Time) error {
	err := http.NewResponseController(c.writer).SetReadDeadline(at)
	if err != nil && !errors.Is(err, http.ErrNotSupported) {
		return badRequest("failed to read request body")
	}
	return nil
}

// decodeBody decodes a JSON object into v. Unlike encoding/json, it matches names case-sensitively and rejects
// duplicate names and invalid UTF-8. Unknown fields are ignored, unless opts rejects them.
func decodeBody(text jsontext.Value, v any, opts ...json.Options) error {
	text, err := textfile.StripMark(text)
	if err != nil {
		return badRequest("request body: %v", err)
	}
	if text.Kind() != '{' {
		return badRequest("request body must be a JSON object")
	}
	if err := checkSyntax(text); err != nil {
		return err
	}
	err = json.Unmarshal(text, v, opts...)
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		if errors.Is(err, json.ErrUnknownName) {
			return badRequest("unknown field %s", truncate(strings.TrimPrefix(string(e.JSONPointer), "/")))
		}
		return badRequest("%s has the wrong type or is out of range", strings.TrimPrefix(string(e.JSONPointer), "/"))
	}
	if err != nil {
		return badRequest("unexpected data after the JSON object")
	}
	return nil
}

// checkSyntax validates the first JSON value in text and enforces maxDepth and maxValues. It runs before decoding, so
// that a small body cannot expand into a large data structure.
func checkSyntax(text []byte) error {
	d := jsontext.NewDecoder(bytes.NewBuffer(text))
	for values := 0; values <= maxValues; {
		depth := d.StackDepth()
		parent, length := d.StackIndex(depth)
		isName := parent == '{' && length%2 == 0
		token, err := d.ReadToken()
		switch {
		case err != nil:
			return badRequest("invalid JSON: %s", truncate(strings.TrimPrefix(err.Error(), "jsontext: ")))
		case d.StackDepth() == 0:
			return nil
		case isName || token.Kind() == ']':
		case depth > maxDepth:
			return badRequest("request body is nested more than %d levels deep", maxDepth)
		default:
			values++
		}
	}
	return badRequest("request body has more than %d values", maxValues)
}

// required returns a 400 error if a required string field is empty.
func required(field, value string) error {
	if value == "" {
		return badRequest("%s is required", field)
	}
	return nil
}

// immutable returns a 400 error if a PATCH request sets a field that cannot change. Ignoring the field would look
// like a successful update.
func immutable(field string, value any) error {
	if value != nil {
		return badRequest("%s cannot be changed after creation", field)
	}
	return nil
}

// checkRange returns a 400 error if an optional integer field is present and not between 1 and limit.
func checkRange(field string, value *int64, limit int64) error {
	if value != nil && (*value < 1 || *value > limit) {
		return badRequest("%s must be an integer from 1 to %d", field, limit)
	}
	return nil
}

// parseEnum parses an optional enum field into dst. It leaves dst unchanged if the field is absent.
func parseEnum[T any](dst *T, value *string, parse func(string) (T, error)) (err error) {
	if value == nil {
		return nil
	}
	if *dst, err = parse(*value); err != nil {
		return badRequest("%s", err)
	}
	return nil
}

// valueOr returns *p, or def if p is nil.
func valueOr[T any](p *T, def T) T {
	if p == nil {
		return def
	}
	return *p
}
