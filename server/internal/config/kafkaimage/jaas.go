package kafkaimage

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// This file reads the syntax of Java's javax.security.auth.login.Configuration. No error quotes a value, which may be a
// password.

// jaasToken matches white space or a comment, or else captures a quoted string, a word or a punctuation mark.
var jaasToken = regexp.MustCompile(
	`^(?:\s+|//.*|(?s:/\*.*?\*/)|("(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|[^\s"'=;{}]+|[=;{}]))`,
)

var errJAASSyntax = errors.New(`expected JAAS entries such as: MODULE required user_NAME="PASSWORD";`)

// loginModule is an entry of a JAAS configuration.
type loginModule struct {
	class   string
	options map[string]string
}

func splitJAAS(text string) (tokens []string, _ error) {
	for text != "" {
		match := jaasToken.FindStringSubmatch(text)
		if match == nil {
			return nil, errJAASSyntax
		}
		// Compose files often keep the line continuations of a properties file.
		if token := match[1]; token != "" && token != `\` {
			tokens = append(tokens, token)
		}
		text = text[len(match[0]):]
	}
	return tokens, nil
}

// parseJAAS returns the entries of each section of a file. Those of a sasl.jaas.config are in the section "".
func parseJAAS(text string) (map[string][]loginModule, error) {
	tokens, err := splitJAAS(text)
	if err != nil {
		return nil, err
	}
	sections, section := map[string][]loginModule{}, ""
	for len(tokens) > 0 {
		switch {
		case len(tokens) < 2:
			return nil, errJAASSyntax
		case section == "" && tokens[1] == "{":
			section, tokens = tokens[0], tokens[2:]
		case section != "" && tokens[0] == "}" && tokens[1] == ";":
			section, tokens = "", tokens[2:]
		default:
			var m loginModule
			if m, tokens, err = parseLoginModule(tokens); err != nil {
				return nil, err
			}
			sections[section] = append(sections[section], m)
		}
	}
	if section != "" {
		return nil, errJAASSyntax
	}
	return sections, nil
}

// parseLoginModule parses "CLASS FLAG NAME=VALUE ...;". There must be at least two tokens.
func parseLoginModule(tokens []string) (m loginModule, rest []string, _ error) {
	switch strings.ToLower(tokens[1]) {
	case "required", "requisite", "sufficient", "optional":
	default:
		return m, nil, errJAASSyntax
	}
	m, rest = loginModule{class: tokens[0], options: map[string]string{}}, tokens[2:]
	for len(rest) >= 3 && rest[1] == "=" && rest[2] != ";" {
		m.options[unquoteJAAS(rest[0])] = unquoteJAAS(rest[2])
		rest = rest[3:]
	}
	if len(rest) == 0 || rest[0] != ";" {
		return m, nil, errJAASSyntax
	}
	return m, rest[1:], nil
}

var jaasEscape = regexp.MustCompile(`\\(.)`)

func unquoteJAAS(token string) string {
	if token[0] != '"' && token[0] != '\'' {
		return token
	}
	return jaasEscape.ReplaceAllString(token[1:len(token)-1], "$1")
}

// passwords returns the users that the entry defines.
func (m loginModule) passwords() (map[string]string, error) {
	users := map[string]string{}
	switch m.class {
	case "org.apache.kafka.common.security.plain.PlainLoginModule":
	case "org.apache.kafka.common.security.scram.ScramLoginModule":
		// A broker signs in to itself as this user, so the command that formats Kafka's storage has to create it.
		if name, ok := m.options["username"]; ok {
			users[name] = m.options["password"]
		}
	default:
		return nil, securityError(fmt.Sprintf("the login module is %.100q", m.class))
	}
	for option, value := range m.options {
		if name, ok := strings.CutPrefix(option, "user_"); ok {
			users[name] = value
		} else if option != "username" && option != "password" && option != "serviceName" {
			return nil, fmt.Errorf("unknown JAAS option %.64q: write a user as user_NAME", option)
		}
	}
	return users, nil
}
