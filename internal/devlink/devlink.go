package devlink

import (
	"os"
	"path/filepath"
	"strings"
)

// DefaultAPI is the default API address of a development node. Only one node can bind it, so the link has one owner.
const DefaultAPI = "127.0.0.1:8443"

// Path returns the location of the link for a process environment, or "" if HOME is not set.
func Path(environ []string) string {
	for _, kv := range environ {
		if home, ok := strings.CutPrefix(kv, "HOME="); ok && home != "" {
			return filepath.Join(home, ".local", "state", "felix", "felixctl.toml")
		}
	}
	return ""
}

// Create links to contextFile if api is DefaultAPI, and reports whether it did. The caller must then call Remove
// before it releases the address.
func Create(environ []string, api, contextFile string) bool {
	link := Path(environ)
	target, err := filepath.Abs(contextFile)
	if err != nil || link == "" || api != DefaultAPI {
		return false
	}
	Remove(environ) // a killed node leaves its link behind
	return os.MkdirAll(filepath.Dir(link), 0o700) == nil && os.Symlink(target, link) == nil
}

// Remove deletes the link, if possible.
func Remove(environ []string) { _ = os.Remove(Path(environ)) }
