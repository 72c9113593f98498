package contexts

import (
	"maps"
	"path/filepath"
	"strings"

	"github.com/felixlog/felix/internal/devlink"
)

// DevelopmentFile is the name of the context file that a development node writes beside its tokens.
const DevelopmentFile = "felixctl.toml"

// The default addresses of a development node.
const (
	DefaultBrokers     = "127.0.0.1:5000"
	DefaultControlURL  = "http://" + devlink.DefaultAPI
	DefaultRegistryURL = "http://127.0.0.1:8081"
)

// Development returns the context of the user's running development node, or nil if there is none.
func Development(environ []string) Settings {
	c, _ := ReadCurrent(devlink.Find(environ))
	return c
}

// OfIssuer returns the latest context of the development node that writes a control API token file, or nil.
func OfIssuer(tokenFile string) Settings {
	path, err := filepath.Abs(tokenFile)
	if err != nil || filepath.Base(path) != "api-token" {
		return nil
	}
	c, _ := ReadCurrent(filepath.Join(filepath.Dir(path), DevelopmentFile))
	if c["controlplane_token_file"] != path {
		return nil
	}
	return c
}

// FollowDevelopmentNode updates the default addresses in a saved copy of a development node's context. The node leaves
// such an address if another program has it, and that program must not receive the node's tokens.
func (c Settings) FollowDevelopmentNode() Settings {
	latest := OfIssuer(c["controlplane_token_file"])
	if latest == nil {
		return c
	}
	c = maps.Clone(c)
	for key, addr := range map[string]string{
		"brokers": DefaultBrokers, "controlplane_url": DefaultControlURL, "schema_registry": DefaultRegistryURL,
	} {
		if first, _, _ := strings.Cut(c[key], ","); first == addr {
			c[key] = latest[key]
		}
	}
	return c
}
