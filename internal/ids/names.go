package ids

import "strings"

// DefaultNamespace is the namespace that Kafka clients address without a prefix.
const DefaultNamespace = "default"

// MaxNameLength is the maximum length of a tenant or namespace name.
const MaxNameLength = 128

// ValidNameChars reports whether name contains only ASCII letters, digits, '.', '_' and '-', the characters that Kafka
// allows in topic names.
func ValidNameChars(name string) bool {
	for i := range len(name) {
		switch c := name[i]; {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '.', c == '_', c == '-':
		default:
			return false
		}
	}
	return true
}

// ValidName reports whether name is a valid tenant or namespace name: 1 to MaxNameLength valid characters, starting
// with a letter or digit.
func ValidName(name string) bool {
	return name != "" && len(name) <= MaxNameLength && ValidNameChars(name) &&
		name[0] != '.' && name[0] != '_' && name[0] != '-'
}

// CutNamespace splits a Kafka topic name at its first dot. It reports whether the name has a namespace prefix: a valid
// namespace name other than DefaultNamespace, followed by a usable stream name.
func CutNamespace(topic string) (namespace, stream string, ok bool) {
	namespace, stream, _ = strings.Cut(topic, ".")
	if stream == "" || stream == "." || stream == ".." || namespace == DefaultNamespace || !ValidName(namespace) {
		return "", "", false
	}
	return namespace, stream, true
}
