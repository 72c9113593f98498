package access

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// signingFixture is a controller, and a broker whose metadata has no seeds. The tenant "t" has the user "app".
type signingFixture struct {
	*fixture
	broker             *fixture
	onLeader, onBroker *Signatures
	endpoint           *rpc.Endpoint
	calls              int
	offline            bool
}

func newSigningFixture(t *testing.T) *signingFixture {
	f := &signingFixture{fixture: newEmptyFixture(t), broker: newEmptyFixture(t), endpoint: rpc.NewEndpoint("node", nil)}
	f.apply(metadata.FinalizeMetadataVersion{Version: metadata.MetadataV4})
	f.apply(metadata.EnableKeyPairs{Tenant: "t", Key: NewSigningKey()})
	f.apply(metadata.CreateUser{User: metadata.User{Tenant: "t", Name: "app", Credentials: f.credentials("first")}})
	f.broker.image = f.broker.latest
	f.onLeader, f.onBroker = NewSignatures(f.Authority, f, f.endpoint), NewSignatures(f.broker.Authority, f, f.endpoint)
	t.Cleanup(f.onLeader.Serve())
	return f
}

// credentials returns those of a secret without hashing one.
func (*signingFixture) credentials(secretID string) []metadata.Credential {
	key := make([]byte, 32)
	return []metadata.Credential{{
		ID: secretID + ".1", Mechanism: metadata.ScramSHA256, Salt: key, Iterations: 4096, StoredKey: key, ServerKey: key,
	}}
}

// apply changes the controller's metadata. The broker gets the change with its next Sync.
func (f *signingFixture) apply(cmd metadata.Command) {
	res, err := f.Propose(f.t.Context(), cmd)
	testutil.Must(f.t, errors.Join(err, res.Err))
	b := metadata.NewBuilder(f.broker.latest)
	b.SetMetadataVersion(f.latest.MetadataVersion())
	b.DeleteUser(&metadata.User{Tenant: "t", Name: "app"})
	if u := f.latest.User("t", "app"); u != nil {
		b.PutUser(u)
	}
	f.broker.latest = b.Build(f.latest.Version())
}

func (f *signingFixture) CallLeader(ctx context.Context, call func(context.Context, rpc.Target) error) error {
	if f.calls++; f.offline {
		return rpc.ErrNotSent
	}
	return call(ctx, f.endpoint.Self())
}

func (f *signingFixture) secretKey(secretID string) string {
	return SecretKey(f.latest.Tenant("t"), "app", f.credentials(secretID)[0])
}

func signedAt(t *testing.T, at time.Time, keyID, secretKey string) *http.Request {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://felix:8082/0/a%20b/?b=2&a=x%20y&a=1", strings.NewReader("{}"))
	r.Header.Set("X-Amz-Target", "AmazonSQS.ListQueues")
	r.Header.Set("Content-Length", "2")
	r.Header["X-Repeated"] = []string{"a   b", "c"}
	testhttp.Sign(r, "{}", keyID, secretKey, at)
	return r
}

func (f *signingFixture) authenticate(s *Signatures, l HTTPListener, r *http.Request, body string) (*auth.Identity, metadata.ClientCredential, error) {
	users := &Authenticator{Image: s.users.metadata.Image, Users: s.users, Signatures: s}
	return NewHTTPAuthenticator(users, l).AuthenticateSigned(r, office, new(ParseSignature(r)), []byte(body))
}

// expect checks the outcome of a request with the key of a secret. want is nil for success.
func (f *signingFixture) expect(s *Signatures, secretID string, want error) {
	f.t.Helper()
	id, _, err := f.authenticate(s, HTTPListener{}, signedAt(f.t, time.Now(), KeyID("t", "app"), f.secretKey(secretID)), "{}")
	if !errors.Is(err, want) || err == nil && id.Principal != "user:app" {
		f.t.Fatalf("secret %s: got %v and %v, want %v", secretID, id, err, want)
	}
}

func TestSignatureMustCoverTheRequestAndBeRecent(t *testing.T) {
	f := newSigningFixture(t)
	replace := func(old, text string) func(*http.Request) {
		return func(r *http.Request) {
			r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), old, text, 1))
		}
	}
	set := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	const mismatch, sumOfBody = "does not match", "44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a"
	for name, tt := range map[string]struct {
		change func(*http.Request)
		skew   time.Duration
		body   string
		want   string
	}{
		"unchanged":             {},
		"an unsigned header":    {change: set("X-Other", "x")},
		"the body's sum":        {change: set("X-Amz-Content-Sha256", sumOfBody)},
		"early":                 {skew: -14 * time.Minute},
		"late":                  {skew: 14 * time.Minute},
		"too early":             {skew: -16 * time.Minute, want: "clock"},
		"too late":              {skew: 16 * time.Minute, want: "clock"},
		"another body":          {body: "[]", want: mismatch},
		"its old sum":           {body: "[]", change: set("X-Amz-Content-Sha256", sumOfBody), want: "cover the body"},
		"an unsigned body":      {change: set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD"), want: "cover the body"},
		"another action":        {change: set("X-Amz-Target", "AmazonSQS.DeleteQueue"), want: mismatch},
		"another host":          {change: func(r *http.Request) { r.Host = "other" }, want: mismatch},
		"another path":          {change: func(r *http.Request) { r.URL.Path = "/" }, want: mismatch},
		"another query":         {change: func(r *http.Request) { r.URL.RawQuery = "" }, want: mismatch},
		"a malformed query":     {change: func(r *http.Request) { r.URL.RawQuery += "&%" }, want: "query"},
		"no time":               {change: set("X-Amz-Date", ""), want: "must have the form"},
		"an unsigned host":      {change: replace(";host;", ";"), want: "must cover the headers"},
		"an unsigned action":    {change: replace(";x-amz-target", ""), want: "must cover the headers"},
		"a repeated header":     {change: replace(";host;", ";host;host;"), want: "repeats"},
		"the same, in capitals": {change: replace(";host;", ";host;X-Repeated;"), want: "lower case"},
		"another service":       {change: replace("/sqs/", "/s3/"), want: "scope"},
		"a short scope":         {change: replace("/eu-west-1/sqs/aws4_request", ""), want: "scope"},
		"a huge region":         {change: replace("eu-west-1", strings.Repeat("x", 65)), want: "scope"},
		"another day":           {change: replace("/2", "/1"), want: "scope"},
		"a long signature":      {change: replace("Signature=", "Signature=00"), want: "64"},
		"another user":          {change: replace(KeyID("t", "app"), KeyID("t", "other")), want: mismatch},
		"another tenant":        {change: replace(KeyID("t", "app"), KeyID("other", "app")), want: mismatch},
		"a damaged key ID":      {change: replace(KeyID("t", "app"), KeyID("t", "app")+"!"), want: mismatch},
	} {
		r := signedAt(t, time.Now().Add(tt.skew), KeyID("t", "app"), f.secretKey("first"))
		if tt.change != nil {
			tt.change(r)
		}
		// A key ID of a user must verify even where a client needs no credentials.
		id, _, err := f.authenticate(f.onLeader, HTTPListener{AnonymousTenant: "t"}, r, cmp.Or(tt.body, "{}"))
		accepted := err == nil && id.Principal == "user:app"
		rejected := errcode.Of(err) == errcode.AuthenticationFailed && strings.Contains(err.Error(), tt.want)
		if tt.want == "" && !accepted || tt.want != "" && !rejected {
			t.Errorf("%s: got %v, want %q", name, err, tt.want)
		}
	}
}

func TestForeignKeyIDIsNoCredential(t *testing.T) {
	f := newSigningFixture(t)
	r := signedAt(t, time.Now(), "AKIAEXAMPLE", "dummy")
	if id, c, err := f.authenticate(f.onLeader, HTTPListener{AnonymousTenant: "t"}, r, ""); err != nil ||
		id.Principal != AnonymousPrincipal || c.Signature != "" {
		t.Errorf("an anonymous listener: got %v, %v", id, err)
	}
	if _, _, err := f.authenticate(f.onLeader, HTTPListener{}, r, ""); !errors.Is(err, errNoCredential) {
		t.Errorf("another listener: got %v", err)
	}
	r = signedAt(t, time.Now(), KeyID("t", "app"), f.secretKey("first"))
	if _, _, err := f.authenticate(f.onLeader, HTTPListener{BindCertificates: true}, r, "{}"); err == nil {
		t.Error("a key pair works without the certificate that the listener requires")
	}
}

func TestKeyPairEndsWithItsSecret(t *testing.T) {
	for _, onBroker := range []bool{false, true} {
		f := newSigningFixture(t)
		s := f.onLeader
		if onBroker {
			s = f.onBroker
		}
		f.expect(s, "first", nil)
		f.expect(s, "second", ErrBadSignature)
		f.apply(metadata.AlterCredentials{Tenant: "t", Name: "app", Add: f.credentials("second")})
		f.expect(s, "second", nil) // the broker does not know it yet
		f.expect(s, "first", nil)
		f.apply(metadata.AlterCredentials{Tenant: "t", Name: "app", RetireOld: true})
		f.broker.image = f.broker.latest
		f.expect(s, "first", ErrBadSignature)
		f.expect(s, "second", nil)
		f.apply(metadata.DeleteUser{Tenant: "t", Name: "app"})
		f.broker.image = f.broker.latest
		if f.expect(s, "second", ErrBadSignature); len(s.received) > 0 {
			t.Errorf("the node still has %d revoked keys", len(s.received))
		}
	}
}

func TestBrokerNeedsAControllerOnlyForTheFirstRequestOfAKey(t *testing.T) {
	f := newSigningFixture(t)
	f.offline = true
	f.expect(f.onBroker, "first", errNoController)
	f.expect(f.onLeader, "first", nil)
	f.offline = false
	f.expect(f.onBroker, "first", nil)
	f.apply(metadata.AlterCredentials{Tenant: "t", Name: "app", Add: f.credentials("second")})
	f.expect(f.onBroker, "second", nil)
	f.offline, f.calls = true, 0
	f.expect(f.onBroker, "second", nil)
	if f.expect(f.onBroker, "first", nil); f.calls > 0 {
		t.Error("the broker has asked again")
	}
}

func TestLeaderCatchesUpBeforeItRejectsASignature(t *testing.T) {
	f := newSigningFixture(t)
	stale := f.image
	f.apply(metadata.AlterCredentials{Tenant: "t", Name: "app", Add: f.credentials("second")})
	f.image = stale
	f.expect(f.onBroker, "second", nil)
}

func TestControllerReturnsNoKeyForAnOldSignature(t *testing.T) {
	f := newSigningFixture(t)
	old := time.Now().Add(-time.Hour)
	f.broker.now = func() time.Time { return old }
	_, _, err := f.authenticate(f.onBroker, HTTPListener{}, signedAt(t, old, KeyID("t", "app"), f.secretKey("first")), "{}")
	if errcode.Of(err) != errcode.AuthenticationFailed || len(f.onBroker.received) > 0 {
		t.Errorf("got %v", err)
	}
}

func TestTenantWithoutASeedHasNoKeyPairs(t *testing.T) {
	f := newSigningFixture(t)
	f.apply(metadata.CreateTenant{Name: "u"})
	f.apply(metadata.CreateUser{User: metadata.User{Tenant: "u", Name: "app", Credentials: f.credentials("first")}})
	guessed := SecretKey(&metadata.Tenant{}, "app", f.credentials("first")[0])
	for _, key := range []string{guessed, "", f.secretKey("first")} {
		if _, _, err := f.authenticate(f.onLeader, HTTPListener{}, signedAt(t, time.Now(), KeyID("u", "app"), key), "{}"); !errors.Is(err, ErrBadSignature) {
			t.Errorf("got %v", err)
		}
	}
}

func TestLeaderVerifiesAForwardedSignatureAgain(t *testing.T) {
	f := newSigningFixture(t)
	_, credential, err := f.authenticate(f.onBroker, HTTPListener{}, signedAt(t, time.Now(), KeyID("t", "app"), f.secretKey("first")), "{}")
	testutil.Must(t, err)
	leader := Forwarded{Authenticator: &Authenticator{Image: f.Image, Users: f.Authority, Signatures: f.onLeader}, AnonymousTenant: "t"}
	if id, err := leader.Identify(t.Context(), "t", credential); err != nil || id.Principal != "user:app" {
		t.Errorf("got %v, %v", id, err)
	}
	credential.Signature = strings.Replace(credential.Signature, "eu-west-1", "eu-west-2", 1)
	if _, err := leader.Identify(t.Context(), "t", credential); !errors.Is(err, ErrBadSignature) {
		t.Errorf("a changed signature: got %v", err)
	}
	lines := strings.Split(credential.Signature, "\n")
	for _, malformed := range [][]string{
		lines[:1], lines[:4], append(slices.Clone(lines), "more"),
		slices.Replace(slices.Clone(lines), 0, 1, "AWS4-ECDSA-P256-SHA256"), slices.Replace(slices.Clone(lines), 3, 4, lines[3]+"0"),
	} {
		credential.Signature = strings.Join(malformed, "\n")
		if _, err := leader.Identify(t.Context(), "t", credential); err == nil || !strings.Contains(err.Error(), "unknown form") {
			t.Errorf("%q: got %v", malformed, err)
		}
	}
}

func TestNodeAsksNoControllerOfAnEarlierRelease(t *testing.T) {
	f := newSigningFixture(t)
	b := metadata.NewBuilder(f.broker.image)
	b.SetMetadataVersion(metadata.MetadataV3)
	f.broker.image = b.Build(f.broker.image.Version() + 1)
	if f.expect(f.onBroker, "first", ErrBadSignature); f.calls > 0 {
		t.Error("the broker has made a call that 0.4.0 lacks")
	}
}

func TestSignatureIsRecognizedInTheHeaderAndTheQuery(t *testing.T) {
	signed := signedAt(t, time.Now(), "key", "secret")
	presigned := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?X-Amz-Signature=00", http.NoBody)
	if !HasSignature(signed) || !HasSignature(presigned) || HasSignature(newRequest(t, basic("user", "secret"))) {
		t.Error("a request is misjudged")
	}
	if s := ParseSignature(signed); s.KeyID != "key" || s.Region != "eu-west-1" {
		t.Errorf("got %+v", s)
	}
	if s := ParseSignature(newRequest(t, "AWS4-HMAC-SHA256 Credential=key/day/"+strings.Repeat("x", 65))); s.Region != "" {
		t.Errorf("got %+v", s)
	}
}

func FuzzSignature(f *testing.F) {
	f.Add("AWS4-HMAC-SHA256 Credential="+KeyID("t", "u")+"/20270101/r/sqs/aws4_request, SignedHeaders=host;x-amz-target, Signature="+
		strings.Repeat("0", 64), "20270101T000000Z", "a=%20")
	f.Fuzz(func(t *testing.T, authorization, date, query string) {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", http.NoBody)
		r.Header["Authorization"], r.Header["X-Amz-Date"], r.URL.RawQuery = []string{authorization}, []string{date}, query
		s := ParseSignature(r)
		parseKeyID(s.KeyID)
		proof, _ := s.proof(r, nil)
		for _, text := range []string{proof, authorization} {
			if signed, err := parseProof(text, time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)); err == nil && signed.isSignedWith("key") {
				t.Error("the fuzzer has guessed a signature")
			}
		}
	})
}
