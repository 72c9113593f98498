package api

import (
	"encoding/json"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/metadata"
)

// publishedKeys returns a tenant's public keys, with the current signing key first.
func publishedKeys(t *metadata.Tenant) []auth.Key {
	keys := make([]auth.Key, len(t.Keys))
	for i, k := range t.Keys {
		keys[i] = auth.Key{ID: k.ID, Public: k.Public, Incarnation: t.Incarnation}
	}
	return keys
}

// keySet serves a tenant's public keys as a JSON Web Key Set.
func keySet(c *call) (response, error) {
	t := c.image.Tenant(c.params["tenant"])
	if t == nil {
		return response{}, notFound("tenant %s does not exist", truncate(c.params["tenant"]))
	}
	return ok(json.RawMessage(auth.AppendKeySet(nil, publishedKeys(t)))), nil
}

func listKeys(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	b := apitypes.Keys{Verifying: []string{}}
	for _, k := range c.image.Tenant(c.params["tenant"]).Keys {
		if k.State == metadata.KeyCurrent {
			b.Current = k.ID
		} else {
			b.Verifying = append(b.Verifying, k.ID)
		}
	}
	return ok(b), nil
}

// stageKey adds a key that is published for verification but does not sign until it is activated.
func stageKey(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	k := access.NewSigningKey()
	if _, err := c.propose(metadata.PutSigningKey{Tenant: c.params["tenant"], Key: k}); err != nil {
		return response{}, err
	}
	return created(apitypes.Key{ID: k.ID}), nil
}

func activateKey(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	return c.execute(metadata.ActivateSigningKey{Tenant: c.params["tenant"], ID: c.params["kid"]})
}

func retireKey(c *call) (response, error) {
	if err := c.authorizeTenant(); err != nil {
		return response{}, err
	}
	return c.execute(metadata.RetireSigningKey{Tenant: c.params["tenant"], ID: c.params["kid"]})
}
