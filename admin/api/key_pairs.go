package api

import (
	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

var keyPairQuery = []parameter{{
	name: "key_pair", schema: boolSchema,
	description: "Also return the key pair for SQS clients that belongs to the new secret.",
}}

// newSecret generates a secret for a user, without storing its credentials. The caller must have authorized that.
func (c *call) newSecret(user string) (out apitypes.UserSecret, _ []metadata.Credential, _ error) {
	name := c.params["tenant"]
	out = apitypes.UserSecret{Name: user, Secret: access.NewSecret()}
	credentials, err := access.NewCredentials(c.image, name, user, out.Secret, c.server.opts.Now())
	if err != nil {
		return out, nil, err
	}
	if wanted, err := c.boolQuery(keyPairQuery[0].name); !wanted {
		return out, credentials, err
	}
	if err := metadata.RequireSQS(c.image); err != nil {
		return out, nil, err
	}
	if t := c.image.Tenant(name); t == nil || t.KeyPairSeed == nil {
		if _, err := c.propose(metadata.EnableKeyPairs{Tenant: name, Key: access.NewSigningKey()}); err != nil {
			return out, nil, err
		}
	}
	// A concurrent request may have set another seed. Without one, anybody could derive the secret key.
	t := c.server.opts.Controller.Image().Tenant(name)
	if t == nil || len(t.KeyPairSeed) == 0 {
		return out, nil, errcode.New(errcode.NotReady, "the tenant has just changed: try again")
	}
	out.KeyPair = &apitypes.KeyPair{
		AccessKeyID: access.KeyID(name, user), SecretAccessKey: access.SecretKey(t, user, credentials[0]),
	}
	return out, credentials, nil
}
