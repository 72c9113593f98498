package objectstore

import (
	"bytes"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/felixlog/felix/internal/stall"
)

// s3Auth connects a credentialCache to the S3 client. As a credentials.Provider, it supplies the credentials of each
// request. As an http.RoundTripper, it reports rejected ones to the cache: the client retries a request after
// ExpiredToken, but does not refresh its credentials.
type s3Auth struct {
	cache *credentialCache
	creds *credentials.Credentials // wraps this provider
	next  http.RoundTripper
}

func newS3Auth(env map[string]string) (*s3Auth, error) {
	transport, err := newAWSTransport(env)
	if err != nil {
		return nil, err
	}
	cache, err := newCredentialCache(env, transport)
	if err != nil {
		return nil, err
	}
	a := &s3Auth{cache: cache, next: transport}
	a.creds = credentials.New(a)
	return a, nil
}

// IsExpired implements credentials.Provider. It is always true, so that the client keeps no copy of its own.
func (*s3Auth) IsExpired() bool { return true }

// Retrieve implements credentials.Provider. The client does not call it.
func (a *s3Auth) Retrieve() (credentials.Value, error) { return a.cache.get(context.Background()) }

// RetrieveWithCredContext implements credentials.Provider. Only a.creds may call it, with its own lock held.
func (a *s3Auth) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	// Every request acquires that lock, regardless of its context. Release it while waiting, as sync.Cond does.
	a.creds.Unlock()
	defer a.creds.Lock()
	if cc.Context == nil {
		return a.Retrieve()
	}
	return a.cache.get(cc.Context)
}

// RoundTrip implements http.RoundTripper.
func (a *s3Auth) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := stall.RoundTrip(a.next, req)
	if err != nil || resp.StatusCode != http.StatusBadRequest && resp.StatusCode != http.StatusForbidden {
		return resp, err
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes))
	_ = resp.Body.Close()
	if err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	var document struct{ Code string }
	if xml.Unmarshal(body, &document) == nil && isTokenRejected(document.Code) {
		a.cache.reject(req.Header.Get("X-Amz-Security-Token"))
	}
	deniedAnonymous := resp.StatusCode == http.StatusForbidden && req.Header.Get("Authorization") == ""
	if cause := a.cache.lastError(); deniedAnonymous && cause != nil {
		// The client takes the error's message from this header. The response must remain a response, because the
		// client continues if only its request for the bucket's region is denied.
		resp.Header.Set("X-Minio-Error-Desc", fmt.Sprintf("anonymous access was denied, and %v", cause))
	}
	return resp, nil
}

// isTokenRejected reports whether an S3 error code means that the request needs a new session token.
func isTokenRejected(code string) bool {
	return code == "ExpiredToken" || code == "InvalidToken" || code == "TokenRefreshRequired"
}
