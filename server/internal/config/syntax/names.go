package syntax

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// EditDistance returns the Levenshtein distance between a and b.
func EditDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		diagonal := row[0]
		row[0] = i
		for j := 1; j <= len(b); j++ {
			substitution := diagonal
			if a[i-1] != b[j-1] {
				substitution++
			}
			diagonal = row[j]
			row[j] = min(row[j]+1, row[j-1]+1, substitution)
		}
	}
	return row[len(b)]
}

// Closest returns the known names that name most probably misspells.
func Closest(name string, known []string) []string {
	best := max(len(name)/4, 1)
	var out []string
	for _, k := range known {
		switch d := EditDistance(name, k); {
		case d < best:
			best, out = d, []string{k}
		case d == best:
			out = append(out, k)
		}
	}
	return out
}

// linkAddress matches the names under which Kubernetes and Docker links publish the address of another container.
var linkAddress = regexp.MustCompile(`_(SERVICE_(HOST|PORT(_\w+)?)|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?)$`)

// IsLinkVariable reports whether Kubernetes or Docker added name for a service or link whose name begins with "felix".
func IsLinkVariable(name string, env map[string]string) bool {
	// A user could mean the remaining names as settings, so their values must have the generated form too.
	isLinkName := func(name string) bool {
		alias := strings.ToUpper(strings.ReplaceAll(path.Base(env[name]), "-", "_")) // of /CONTAINER/ALIAS
		return strings.HasPrefix(env[name], "/") && name == alias+"_NAME"
	}
	if alias, _, ok := strings.Cut(name, "_ENV_"); ok && isLinkName(alias+"_NAME") {
		return true
	}
	protocol, _, _ := strings.Cut(env[name], "://")
	isLinkPort := strings.HasSuffix(name, "_PORT") && slices.Contains([]string{"tcp", "udp", "sctp"}, protocol)
	return isLinkPort || isLinkName(name) || linkAddress.MatchString(name)
}
