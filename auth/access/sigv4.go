package access

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/errcode"
)

// This file has the format of AWS Signature Version 4; see "Create a signed AWS API request" in the IAM User Guide. The
// signer of AWS's Go SDK cannot verify a request, because it chooses the signed headers itself.

const (
	signatureAlgorithm = "AWS4-HMAC-SHA256"
	signedService      = "sqs"
	scopeEnd           = "aws4_request"
	signedTimeFormat   = "20060102T150405Z"

	// maxClockSkew is also the time for which a request can be replayed.
	maxClockSkew = 15 * time.Minute
	// maxRegionBytes limits what a client can make a node forward to a controller.
	maxRegionBytes = 64
)

// ErrBadSignature covers an unknown tenant, an unknown user, a revoked key pair and a wrong signature.
var ErrBadSignature = errcode.New(errcode.AuthenticationFailed, "the signature does not match: check the key pair, "+
	"which is revoked with the user's secret, and check that no proxy has rewritten the Host header")

func malformedSignature(reason string) error {
	return errcode.New(errcode.AuthenticationFailed, "the signature is not valid: "+reason)
}

// Signature is the Authorization header of a request that an AWS SDK has signed.
type Signature struct {
	KeyID, Region string

	scope, value string
	headers      []string // the names of the signed ones
}

// HasSignature reports whether r has an AWS signature of any version, in its header or its query.
func HasSignature(r *http.Request) bool {
	return strings.HasPrefix(r.Header.Get("Authorization"), "AWS") || strings.Contains(r.URL.RawQuery, "X-Amz-Signature=")
}

// ParseSignature returns the signature of r. Its parts are empty if they are missing.
func ParseSignature(r *http.Request) (s Signature) {
	parts, isSigned := strings.CutPrefix(r.Header.Get("Authorization"), signatureAlgorithm+" ")
	if !isSigned {
		return s
	}
	for part := range strings.SplitSeq(parts, ",") {
		switch name, value, _ := strings.Cut(strings.TrimSpace(part), "="); name {
		case "Credential":
			s.KeyID, s.scope, _ = strings.Cut(value, "/")
		case "SignedHeaders":
			s.headers = strings.Split(value, ";")
		case "Signature":
			s.value = value
		}
	}
	if scope := strings.Split(s.scope, "/"); len(scope) > 1 && len(scope[1]) <= maxRegionBytes {
		s.Region = scope[1]
	}
	return s
}

// NamesUser reports whether the key ID has the form of a KeyID. Any other is no credential, and is not verified.
func (s *Signature) NamesUser() bool { return strings.HasPrefix(s.KeyID, keyIDPrefix) }

// proof returns what another node needs to verify the signature of r: the string to sign, a line feed, and the
// signature.
func (s *Signature) proof(r *http.Request, body []byte) (string, error) {
	sum := sha256.Sum256(body)
	bodyHash := hex.EncodeToString(sum[:])
	switch claimed := r.Header.Get("X-Amz-Content-Sha256"); {
	case claimed != "" && claimed != bodyHash:
		return "", malformedSignature("it must cover the body, so X-Amz-Content-Sha256 must be its SHA-256, or absent")
	case !slices.Contains(s.headers, "host") || !slices.Contains(s.headers, "x-amz-target"):
		// Otherwise a request could be replayed on another cluster, or as another action.
		return "", malformedSignature("it must cover the headers Host and X-Amz-Target")
	case len(slices.Compact(slices.Sorted(slices.Values(s.headers)))) != len(s.headers):
		// A small request could otherwise make the canonical one huge.
		return "", malformedSignature("SignedHeaders repeats a name")
	}
	query, err := canonicalQuery(r.URL.RawQuery)
	if err != nil {
		return "", malformedSignature("the query is malformed")
	}
	canonical := make([]byte, 0, 512)
	canonical = appendLines(canonical, r.Method, escape(r.URL.EscapedPath(), "/"), query)
	for _, name := range s.headers {
		if name != strings.ToLower(name) { // it could repeat another one
			return "", malformedSignature("SignedHeaders must be in lower case")
		}
		canonical = appendLines(canonical, name+":"+canonicalHeader(r, name))
	}
	canonical = append(appendLines(canonical, "", strings.Join(s.headers, ";")), bodyHash...)
	sum = sha256.Sum256(canonical)
	lines := appendLines(nil, signatureAlgorithm, r.Header.Get("X-Amz-Date"), s.scope, hex.EncodeToString(sum[:]))
	return string(append(lines, s.value...)), nil
}

func appendLines(dst []byte, lines ...string) []byte {
	for _, line := range lines {
		dst = append(append(dst, line...), '\n')
	}
	return dst
}

func canonicalHeader(r *http.Request, name string) string {
	values := r.Header.Values(name)
	switch name { // net/http removes these from the header
	case "host":
		values = []string{r.Host}
	case "transfer-encoding":
		values = r.TransferEncoding
	}
	trimmed := make([]string, len(values))
	for i, v := range values {
		trimmed[i] = strings.Join(strings.Fields(v), " ")
	}
	return strings.Join(trimmed, ",")
}

func canonicalQuery(raw string) (string, error) {
	query, err := url.ParseQuery(raw)
	var pairs [][]string
	for name, values := range query {
		for _, value := range values {
			pairs = append(pairs, []string{escape(name, ""), escape(value, "")})
		}
	}
	slices.SortFunc(pairs, slices.Compare)
	joined := make([]string, len(pairs))
	for i, pair := range pairs {
		joined[i] = strings.Join(pair, "=")
	}
	return strings.Join(joined, "&"), err
}

// escape percent-encodes every byte but the unreserved characters of RFC 3986 and keep, which is "" or "/".
func escape(text, keep string) string {
	text = strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
	if keep != "" {
		text = strings.ReplaceAll(text, url.QueryEscape(keep), keep)
	}
	return text
}

// signedString is a proof whose form and time have been checked.
type signedString struct {
	text      string
	scope     []string
	signature []byte
}

// parseProof checks the result of Signature.proof, which may come from another node.
func parseProof(proof string, now time.Time) (s signedString, _ error) {
	lines := strings.SplitN(proof, "\n", 6)
	if len(lines) != 5 || lines[0] != signatureAlgorithm || len(lines[3]) != hex.EncodedLen(sha256.Size) {
		return s, malformedSignature("it has an unknown form")
	}
	s.text, s.scope = strings.Join(lines[:4], "\n"), strings.Split(lines[2], "/")
	signedAt, err := time.Parse(signedTimeFormat, lines[1])
	if err != nil {
		return s, malformedSignature("X-Amz-Date must have the form " + signedTimeFormat)
	}
	if now.Sub(signedAt).Abs() > maxClockSkew {
		return s, malformedSignature("Signature expired: X-Amz-Date is more than 15 minutes from " +
			now.UTC().Format(signedTimeFormat) + ", so check the client's clock")
	}
	// The key of a scope is valid for that day and service only.
	day := signedAt.Format("20060102")
	if len(s.scope) != 4 || len(s.scope[1]) > maxRegionBytes ||
		!slices.Equal(s.scope, []string{day, s.scope[1], signedService, scopeEnd}) {
		return s, malformedSignature("its scope must be " + day + "/REGION/" + signedService + "/" + scopeEnd)
	}
	if s.signature, err = hex.DecodeString(lines[4]); err != nil || len(s.signature) != sha256.Size {
		return s, malformedSignature("it must have 64 hexadecimal digits")
	}
	return s, nil
}

// isSignedWith takes the same time for every secret key of one length.
func (s *signedString) isSignedWith(secretKey string) bool {
	key := []byte("AWS4" + secretKey)
	for _, part := range s.scope {
		key = sign(key, part)
	}
	return hmac.Equal(sign(key, s.text), s.signature)
}
