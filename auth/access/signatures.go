package access

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// maxSignatureCalls limits a node's concurrent calls to the controller, which any wrong signature causes.
	maxSignatureCalls = 16
	// signatureTimeout limits such a call, with the wait for its turn.
	signatureTimeout = 5 * time.Second
)

var (
	signatureMethod = rpc.NewMethod[signedRequest, secretKey]("Controller.VerifySignature", rpc.Control)

	errNoController = errcode.New(errcode.Overloaded,
		"this node cannot reach a controller to verify the key pair: try again, or use another node")
)

type signedRequest struct{ Tenant, User, Proof string }

// secretKey is the secret key of the credential with the given ID. The zero value means that none matches.
type secretKey struct{ Credential, Key string }

// Controllers makes a call to the controllers' leader, which may be this node.
type Controllers interface {
	CallLeader(ctx context.Context, call func(context.Context, rpc.Target) error) error
}

// Signatures verifies the requests that users have signed with their key pairs. Only controllers can derive the secret
// keys. Any other node gets one in return for a request that it has signed. It is safe for concurrent use.
//
// Attempts are not limited, because a secret key is too long to guess.
type Signatures struct {
	users       *Authority
	controllers Controllers
	endpoint    *rpc.Endpoint
	calls       *semaphore.Weighted

	mu sync.RWMutex // a leaf lock
	// received holds the keys that a controller has returned, by user.
	received map[userName][]secretKey
	pruned   uint64 // the Image.AccessVersion for which received has no revoked key
}

type userName struct{ tenant, user string }

// NewSignatures returns a Signatures. It starts nothing.
func NewSignatures(users *Authority, c Controllers, e *rpc.Endpoint) *Signatures {
	return &Signatures{
		users: users, controllers: c, endpoint: e, calls: semaphore.NewWeighted(maxSignatureCalls),
		received: map[userName][]secretKey{},
	}
}

// Serve verifies signatures for other nodes until stop is called. Only a controller may call it.
func (s *Signatures) Serve() (stop func()) {
	return signatureMethod.Handle(s.endpoint, func(ctx context.Context, _ ids.NodeID, r signedRequest) (secretKey, error) {
		// The time is checked here too, or a broker could obtain a key with a signature that it has found in an old log.
		signed, err := parseProof(r.Proof, s.users.now())
		if err != nil {
			return secretKey{}, err
		}
		name := userName{r.Tenant, r.User}
		if key := s.match(name, &signed); key.Credential != "" {
			return key, nil
		}
		// A new leader may not have applied the key pair yet, and a client would take a rejection as final.
		if s.users.sync(ctx) != nil {
			return secretKey{}, errNoController
		}
		return s.match(name, &signed), nil
	})
}

// Verify authenticates a user by the result of Signature.proof. An Overloaded error means that the client should try
// again. Any other has the kind AuthenticationFailed.
func (s *Signatures) Verify(ctx context.Context, at Attempt, proof string) (*auth.Identity, error) {
	signed, err := parseProof(proof, s.users.now())
	if err != nil {
		return nil, err
	}
	name := userName{at.Tenant, at.User}
	key := s.match(name, &signed)
	if key.Credential == "" {
		if key, err = s.askController(ctx, name, proof); err != nil {
			return nil, err
		}
	}
	id, err := s.users.identifyUser(at, key.Credential)
	if err != nil { // it has been revoked meanwhile
		return nil, ErrBadSignature
	}
	return id, nil
}

// match returns the key of one of the user's current credentials that has made the signature.
func (s *Signatures) match(name userName, signed *signedString) secretKey {
	for _, key := range s.keysOf(s.users.metadata.Image(), name) {
		if signed.isSignedWith(key.Key) {
			return key
		}
	}
	return secretKey{}
}

// keysOf returns the keys of the user's credentials in m that this node knows.
func (s *Signatures) keysOf(m *metadata.Image, name userName) (keys []secretKey) {
	t, user := m.Tenant(name.tenant), m.User(name.tenant, name.user)
	if user != nil && len(t.KeyPairSeed) > 0 {
		// A generated secret has a credential for each mechanism, which all have the same key.
		for _, c := range user.CredentialsFor(metadata.ScramSHA256) {
			keys = append(keys, secretKey{c.ID, SecretKey(t, name.user, c)})
		}
		return keys
	}
	s.mu.RLock()
	received, isPruned := s.received[name], s.pruned >= m.AccessVersion()
	s.mu.RUnlock()
	if !isPruned {
		s.prune(m)
	}
	for _, key := range received {
		if user.HasCredential(key.Credential) {
			keys = append(keys, key)
		}
	}
	return keys
}

// prune forgets the keys whose credentials m lacks.
func (s *Signatures) prune(m *metadata.Image) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, keys := range s.received {
		var valid []secretKey // readers may still have the old slice
		for _, key := range keys {
			if m.User(name.tenant, name.user).HasCredential(key.Credential) {
				valid = append(valid, key)
			}
		}
		if s.received[name] = valid; valid == nil {
			delete(s.received, name)
		}
	}
	s.pruned = m.AccessVersion()
}

// askController returns the key that has made a signature, once this node's metadata has its credential.
func (s *Signatures) askController(ctx context.Context, name userName, proof string) (key secretKey, _ error) {
	if s.users.metadata.Image().MetadataVersion() < metadata.MetadataV4 { // no key pair exists, nor the call
		return key, ErrBadSignature
	}
	ctx, cancel := context.WithTimeout(ctx, signatureTimeout)
	defer cancel()
	if s.calls.Acquire(ctx, 1) != nil {
		return key, errNoController
	}
	defer s.calls.Release(1)
	err := s.controllers.CallLeader(ctx, func(ctx context.Context, leader rpc.Target) (err error) {
		key, err = signatureMethod.Call(ctx, s.endpoint, leader, signedRequest{name.tenant, name.user, proof})
		return err
	})
	switch {
	case errcode.Of(err) == errcode.AuthenticationFailed:
		return key, err
	case err != nil:
		return key, errNoController
	case key.Credential == "":
		return key, ErrBadSignature
	}
	if !s.users.metadata.Image().User(name.tenant, name.user).HasCredential(key.Credential) && s.users.sync(ctx) != nil {
		return key, errNoController
	}
	s.remember(name, key)
	return key, nil
}

func (s *Signatures) remember(name userName, key secretKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys := []secretKey{key} // readers may still have the old slice
	for _, other := range s.received[name] {
		if other.Credential != key.Credential {
			keys = append(keys, other)
		}
	}
	s.received[name] = keys
}
