package access

import (
	"context"
	"errors"
	"runtime"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// Metadata is a node's view of the cluster metadata.
type Metadata interface {
	// Image returns the latest image without blocking.
	Image() *metadata.Image
	// Sync returns once Image includes all changes that were acknowledged on any node.
	Sync(ctx context.Context) error
}

// Authority authenticates the clients of one node. It is safe for concurrent use.
type Authority struct {
	metadata  Metadata
	now       func() time.Time
	logger    *zap.Logger
	clock     coarseClock
	warnings  rate.Sometimes // of unknown groups, which recur with each login and each change of the rules
	grants    grantCache
	guesses   *guessLimiter
	passwords *passwordCache
	hashing   *semaphore.Weighted // limits the CPUs that hash passwords

	unconfirmed rate.Sometimes // limits the warnings about ErrUnconfirmed

	// These are zero outside the development container.
	kafka      KafkaRules
	configured map[string]*configuredUser
}

// New returns an Authority.
func New(metadata Metadata, now func() time.Time) *Authority {
	return &Authority{
		metadata: metadata, now: now, clock: coarseClock{now: now}, logger: zap.NewNop(),
		warnings: rate.Sometimes{First: 10, Interval: 10 * time.Second},
		guesses:  newGuessLimiter(), passwords: newPasswordCache(),
		hashing: semaphore.NewWeighted(int64(max(1, runtime.GOMAXPROCS(0)/4))),

		unconfirmed: rate.Sometimes{Interval: 10 * time.Second},
	}
}

// UseLogger sets the logger for the causes of denials that clients cannot see. Call it before any other method.
func (a *Authority) UseLogger(logger *zap.Logger) { a.logger = logger }

// Now returns the time by which tokens are verified.
func (a *Authority) Now() time.Time { return a.now() }

// syncTimeout limits the wait for newer metadata, so that known credentials work without the controllers.
const syncTimeout = 2 * time.Second

// ErrUnconfirmed replaces the rejection of a credential that may have been created through another node. Clients retry
// it, but would take a rejection as final. It is the same for all causes, so that it reveals no user or tenant.
var ErrUnconfirmed = errcode.New(errcode.Overloaded,
	"this node does not know the credential, and cannot reach a controller: try again, or use another node")

// withLatest calls verify. If that rejects a credential, it fetches the latest metadata, and calls verify again unless
// the access rules and credentials are the same.
func (a *Authority) withLatest(ctx context.Context, verify func(*metadata.Image) error) error {
	m := a.metadata.Image()
	rejection := verify(m)
	if !isRejection(rejection) {
		return rejection
	}
	syncErr := a.sync(ctx)
	if latest := a.metadata.Image(); latest.AccessVersion() != m.AccessVersion() {
		switch err := verify(latest); {
		case errors.Is(err, ErrThrottled):
			return ErrUnconfirmed // unlike err, it counts as a guess, which the first call has been
		case !isRejection(err):
			return err
		default:
			rejection = err
		}
	}
	return a.confirm(rejection, syncErr)
}

func isRejection(err error) bool { return errcode.Of(err) == errcode.AuthenticationFailed }

// confirm returns a rejection if the sync that preceded it has succeeded, and otherwise ErrUnconfirmed.
func (a *Authority) confirm(rejection, syncErr error) error {
	if syncErr == nil {
		return rejection
	}
	a.unconfirmed.Do(func() {
		a.logger.Warn("asking clients with unknown credentials to retry, because no controller is reachable: "+
			"see felixctl cluster status", zap.String("cause", auth.DetailOf(rejection)), zap.Error(syncErr))
	})
	return ErrUnconfirmed
}

func (a *Authority) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	return a.metadata.Sync(ctx)
}

// Keys implements auth.KeySource. It reads only the local metadata.
func (a *Authority) Keys(_ context.Context, tenant string) ([]auth.Key, error) {
	t := a.metadata.Image().Tenant(tenant)
	if t == nil {
		return nil, auth.ErrUnknownTenant
	}
	keys := make([]auth.Key, len(t.Keys))
	for i := range t.Keys {
		keys[i] = auth.Key{ID: t.Keys[i].ID, Public: t.Keys[i].Public, Incarnation: t.Incarnation}
	}
	return keys, nil
}

// Verifier verifies the tokens of one audience and starts their sessions.
type Verifier struct {
	authority *Authority
	tokens    *auth.Verifier
}

// NewVerifier returns a Verifier for audience.
func (a *Authority) NewVerifier(audience string) (*Verifier, error) {
	tokens, err := auth.NewVerifier(auth.VerifierOptions{Audience: audience, Keys: a, Now: a.now})
	return &Verifier{authority: a, tokens: tokens}, err
}

// Verify is like auth.Verifier.Verify, but also applies revocations and the current access rules. It can also fail with
// ErrUnconfirmed.
func (v *Verifier) Verify(ctx context.Context, tenant, token string) (*auth.Identity, error) {
	id, final, err := v.verify(ctx, tenant, token)
	if final {
		return id, err
	}
	// This cannot use withLatest, which would miss a new login.
	syncErr := v.authority.sync(ctx)
	if id, final, err = v.verify(ctx, tenant, token); final {
		return id, err
	}
	return nil, v.authority.confirm(err, syncErr)
}

// verify uses the local metadata. The result is final unless it is a rejection that newer metadata could reverse.
func (v *Verifier) verify(ctx context.Context, tenant, token string) (_ *auth.Identity, final bool, _ error) {
	signed, err := v.tokens.Verify(ctx, tenant, token)
	if err != nil {
		// The tenant or its signing key may be new. The other reasons, such as the expiry, depend only on the token.
		reason := auth.ReasonOf(err)
		return nil, reason != auth.ReasonUnknownTenant && reason != auth.ReasonSignature, err
	}
	switch id, err := v.authority.startSession(signed); {
	case err == nil:
		return id, true, nil
	case errors.Is(err, auth.ErrLoginEnded):
		return nil, true, &auth.CredentialError{Reason: auth.ReasonExpired, Err: err}
	}
	// The token's secret, issuer or login may be new, but a revocation is never undone.
	final = principalWasRevoked(v.authority.metadata.Image(), signed)
	return nil, final, &auth.CredentialError{Reason: auth.ReasonRevoked}
}

// Identify starts a session for a principal that the caller has authenticated, for example by its client certificate.
// The session has the permissions that access rules grant to the principal and the groups in origin.
func (a *Authority) Identify(tenant, principal string, origin auth.Origin) (*auth.Identity, error) {
	m := a.metadata.Image()
	t := m.Tenant(tenant)
	if t == nil {
		return nil, ErrBadCredentials
	}
	origin.Unrestricted, origin.RevokedAt = true, m.RevokedAt(tenant, principal)
	s := &session{authority: a, original: &auth.Identity{
		Tenant: tenant, Incarnation: t.Incarnation, Principal: principal, Issued: a.now(), Origin: &origin,
	}, loginEnd: origin.LoginExpires}
	if user := a.userOf(m, s.original); user.HasCredential(origin.Credential) {
		s.epoch = user.SessionEpoch
	}
	id, err := s.update()
	if err != nil {
		return nil, ErrBadCredentials
	}
	return id, nil
}
