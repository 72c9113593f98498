package cli

import (
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/internal/devlink"
)

// developmentContextFile is the name of the file that a development node writes beside its tokens.
const developmentContextFile = "felixctl.toml"

// namesServer reports whether a flag or an environment variable sets a server's address.
func namesServer(cmd *cobra.Command, env environ) bool {
	return cmd.Flags().Changed("brokers") || cmd.Flags().Changed("controlplane-url") ||
		env["FELIX_BROKERS"]+env["FELIX_KAFKA_BROKERS"]+env["FELIX_CONTROLPLANE_URL"] != ""
}

// developmentContext returns the context of the user's development node. It returns nil if there is none, or if the
// command names another server, which must not receive that node's tokens.
func (a *App) developmentContext(cmd *cobra.Command, env environ) ContextSettings {
	if a.ConfigPath != "" || namesServer(cmd, env) {
		return nil
	}
	c, _ := readCurrentContext(devlink.Find(a.Proc.Environ))
	return c
}

// issuerContext returns the latest context of the development node that writes a control API token file, or nil.
func issuerContext(tokenFile string) ContextSettings {
	path, err := filepath.Abs(tokenFile)
	if err != nil || filepath.Base(path) != "api-token" {
		return nil
	}
	c, _ := readCurrentContext(filepath.Join(filepath.Dir(path), developmentContextFile))
	if c["controlplane_token_file"] != path {
		return nil
	}
	return c
}

// followDevelopmentNode updates the default addresses in a saved copy of a development node's context. The node leaves
// such an address if another program has it, and that program must not receive the node's tokens.
func followDevelopmentNode(c ContextSettings) ContextSettings {
	latest := issuerContext(c["controlplane_token_file"])
	if latest == nil {
		return c
	}
	c = maps.Clone(c)
	for key, addr := range map[string]string{
		"brokers": defaultNativeBrokers, "controlplane_url": defaultControlURL, "schema_registry": defaultRegistryURL,
	} {
		if first, _, _ := strings.Cut(c[key], ","); first == addr {
			c[key] = latest[key]
		}
	}
	return c
}

// NeedsDevelopmentNode reports whether err, from resolving the settings or creating a client, will end once a
// development node has started.
func (a *App) NeedsDevelopmentNode(cmd *cobra.Command, err error) bool {
	if file, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(file, fs.ErrNotExist) {
		name := filepath.Base(file.Path)
		return filepath.Base(filepath.Dir(file.Path)) == "dev" && (name == developmentContextFile || name == "api-token")
	}
	return errors.Is(err, errNoToken) && a.implicitContext && a.ConfigPath == "" &&
		devlink.Path(a.Proc.Environ) != "" && !namesServer(cmd, parseEnviron(a.Proc.Environ))
}
