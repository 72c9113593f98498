package objectstore

import (
	"cmp"
	"context"
	"fmt"
)

// AWSCredentials finds and renews credentials as an S3 store does, for the clients of other AWS services. It is safe
// for concurrent use.
type AWSCredentials struct {
	cache *credentialCache
	role  string // empty unless the environment names it
}

// AWSKey is an access key, which may be temporary.
type AWSKey struct{ ID, Secret, SessionToken string }

// NewAWSCredentials returns the credentials that environ selects; see Help. It accesses no source. environ holds
// NAME=value pairs, of which later ones take precedence.
func NewAWSCredentials(environ []string) (*AWSCredentials, error) {
	env := parseEnviron(environ)
	transport, err := newAWSTransport(env)
	if err != nil {
		return nil, err
	}
	transport.DisableKeepAlives = true // there is no Close
	c := new(AWSCredentials)
	if env["AWS_ACCESS_KEY_ID"] == "" && env["AWS_WEB_IDENTITY_TOKEN_FILE"] != "" {
		c.role = env["AWS_ROLE_ARN"]
	}
	c.cache, err = newCredentialCache(env, transport)
	return c, err
}

// Get returns a key, or an error that names the source and contains no secret. It waits only if it has no valid key.
func (c *AWSCredentials) Get(ctx context.Context) (AWSKey, error) {
	v, err := c.cache.get(ctx)
	if err == nil && v.AccessKeyID == "" {
		err = cmp.Or(c.cache.lastError(), errNotConfigured)
	}
	if err != nil && c.role != "" {
		err = fmt.Errorf("assume the AWS role %s: %w", c.role, err)
	}
	return AWSKey{ID: v.AccessKeyID, Secret: v.SecretAccessKey, SessionToken: v.SessionToken}, err
}

// Describe names the identity of the last key, without a secret.
func (c *AWSCredentials) Describe() string {
	if c.role != "" {
		return "the AWS role " + c.role
	}
	c.cache.mu.Lock()
	defer c.cache.mu.Unlock()
	return "the AWS role or user with the access key ID " + c.cache.value.AccessKeyID
}
