package kafkaimage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// ContainerSecurity is what Kafka's variables for SASL and ACLs ask of the development container. It is zero elsewhere.
type ContainerSecurity struct {
	Rules access.KafkaRules
	// Mechanisms lists the SASL mechanisms of each client listener that uses SASL.
	Mechanisms map[string][]string
}

// Enabled reports whether a client listener uses SASL, or there is an authorizer.
func (s *ContainerSecurity) Enabled() bool { return s.Rules.Tenant != "" }

// NeedsCredentials reports whether anonymous clients are limited to the Kafka listeners that are declared PLAINTEXT.
func (s *ContainerSecurity) NeedsCredentials() bool {
	return s.Enabled() && (len(s.Mechanisms) > 0 || s.Rules.Authorizer == access.DenyByDefault)
}

var (
	containerMechanisms = []string{"PLAIN", metadata.ScramSHA256.String(), metadata.ScramSHA512.String()}
	aclAuthorizers      = []string{
		"org.apache.kafka.metadata.authorizer.StandardAuthorizer", "kafka.security.authorizer.AclAuthorizer",
		"kafka.security.auth.SimpleAclAuthorizer",
	}
	jaasFileOption   = regexp.MustCompile(`-Djava\.security\.auth\.login\.config=+["']?(?:file:)?([^\s"']+)`)
	bitnamiJAASFiles = []string{"/bitnami/kafka/config/kafka_jaas.conf", "/opt/bitnami/kafka/config/kafka_jaas.conf"}
)

func securityError(cause string) error {
	return fmt.Errorf("%s, but the development container has only SASL_PLAINTEXT with PLAIN or SCRAM, and ACLs: "+
		"remove it, or set up a secured node as in %s", cause, ProductionGuide)
}

// securityReader builds a ContainerSecurity from Kafka's variables.
type securityReader struct {
	ContainerSecurity
	vars     kafkaVariables
	readFile func(string) ([]byte, error)
	used     map[string]bool // the keys of vars that take effect
}

// use returns the first of the variables that is set, and records that it takes effect.
func (r *securityReader) use(keys ...string) variable {
	for _, key := range keys {
		if v, ok := r.vars[normalizeKey(key)]; ok {
			r.used[normalizeKey(key)] = true
			return v
		}
	}
	return variable{}
}

// read reads the authorizer, and the mechanisms and users of the named listeners.
func (r *securityReader) read(saslListeners []string) error {
	r.used, r.Mechanisms, r.Rules.Passwords = map[string]bool{}, map[string][]string{}, map[string]string{}
	if err := r.readAuthorizer(); err != nil {
		return err
	}
	if saslListeners == nil && r.Rules.Authorizer == access.NoAuthorizer {
		r.ContainerSecurity = ContainerSecurity{}
		return nil
	}
	r.Rules.Tenant = "default" // the anonymous tenant, because setting another one ends development mode
	for _, name := range saslListeners {
		if err := r.readListener(name); err != nil {
			return err
		}
	}
	if saslListeners == nil {
		return nil
	}
	return r.readBitnamiUsers()
}

func (r *securityReader) readAuthorizer() error {
	switch class := r.use("authorizer.class.name"); {
	case class.value == "":
		r.Rules.Authorizer = access.NoAuthorizer
		return nil
	case !slices.Contains(aclAuthorizers, class.value):
		return securityError(fmt.Sprintf("%s is not %s", class.name, aclAuthorizers[0]))
	}
	switch v := r.use("allow.everyone.if.no.acl.found"); strings.ToLower(v.value) {
	case "true":
		r.Rules.Authorizer = access.AllowEveryone
	case "false", "":
		r.Rules.Authorizer = access.DenyByDefault
	default:
		return fmt.Errorf("%s must be true or false", v.name)
	}
	v := r.use("super.users")
	for _, principal := range splitList(v.value, ";") {
		name, ok := strings.CutPrefix(principal, "User:")
		if !ok || name == "" || strings.Contains(name, "User:") {
			return fmt.Errorf("%s: write %q as User:NAME, with a semicolon between users", v.name, principal)
		}
		r.Rules.SuperUsers = append(r.Rules.SuperUsers, name)
	}
	return nil
}

// splitList splits text at any of the separators, and omits white space and empty entries.
func splitList(text, separators string) (entries []string) {
	for entry := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(separators, r) }) {
		if entry = strings.TrimSpace(entry); entry != "" {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (r *securityReader) readListener(name string) error {
	v := r.use("listener.name."+name+".sasl.enabled.mechanisms", "sasl.enabled.mechanisms")
	mechanisms := splitList(strings.ToUpper(v.value), ",")
	if mechanisms == nil {
		mechanisms = containerMechanisms
	}
	r.Mechanisms[name] = mechanisms
	for _, mechanism := range mechanisms {
		if !slices.Contains(containerMechanisms, mechanism) {
			return securityError(v.name + " has " + mechanism)
		}
		source, err := r.jaasSource(name, mechanism)
		if err != nil {
			return err
		}
		if err := r.addJAASUsers(name, source.value); err != nil {
			return fmt.Errorf("%s: %w", source.name, err)
		}
	}
	return nil
}

// jaasSource returns the variable or file with the users of a listener and mechanism, in Kafka's order of precedence.
func (r *securityReader) jaasSource(listener, mechanism string) (variable, error) {
	if v := r.use("listener.name."+listener+"."+mechanism+".sasl.jaas.config",
		mechanism+".sasl.jaas.config"); v.name != "" {
		return v, nil
	}
	if match := jaasFileOption.FindStringSubmatch(r.vars["opts"].value); match != nil {
		text, err := textfile.ReadWith(r.readFile, match[1])
		if err != nil {
			return variable{}, fmt.Errorf("%s: mount the JAAS file, readable by all users: %w", r.vars["opts"].name, err)
		}
		r.use("opts")
		return variable{match[1], string(text)}, nil
	}
	for _, path := range bitnamiJAASFiles {
		if text, err := textfile.ReadWith(r.readFile, path); !errors.Is(err, fs.ErrNotExist) {
			return variable{path, string(text)}, err
		}
	}
	return r.use("listener.name."+listener+".sasl.jaas.config", "sasl.jaas.config"), nil
}

func (r *securityReader) addJAASUsers(listener, text string) error {
	if text == "" {
		return nil
	}
	sections, err := parseJAAS(text)
	if err != nil {
		return err
	}
	names := []string{strings.ToLower(listener) + ".KafkaServer", "KafkaServer", ""}
	i := slices.IndexFunc(names, func(name string) bool { return sections[name] != nil })
	if i < 0 {
		return errors.New("there is no section KafkaServer")
	}
	for _, module := range sections[names[i]] {
		users, err := module.passwords()
		for name, password := range users {
			err = cmp.Or(err, r.addUser(name, password))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readBitnamiUsers does not add that image's default user, whose password is public.
func (r *securityReader) readBitnamiUsers() error {
	names, passwords := splitList(r.use("client.users").value, ",; "), splitList(r.use("client.passwords").value, ",; ")
	if len(names) != len(passwords) {
		return errors.New("KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS must have the same number of entries")
	}
	name := r.vars["inter.broker.user"].value
	if name != "" && r.vars["inter.broker.password"].value != "" && !slices.Contains(names, name) {
		names = append(names, r.use("inter.broker.user").value)
		passwords = append(passwords, r.use("inter.broker.password").value)
	}
	for i, name := range names {
		if err := r.addUser(name, passwords[i]); err != nil {
			return fmt.Errorf("KAFKA_CLIENT_USERS: %w", err)
		}
	}
	return nil
}

func (r *securityReader) addUser(name, password string) error {
	switch other, seen := r.Rules.Passwords[name]; {
	case name == "", strings.ContainsAny(name, `/\:*`):
		return fmt.Errorf(`the user name %.64q is empty or contains one of / \ : *`, name)
	case password == "", strings.Contains(password, "${"):
		// Java would expand the reference, so its text is not meant to be the password.
		return fmt.Errorf("the password of %s is empty or refers to a variable: write the password itself", name)
	case seen && other != password:
		return fmt.Errorf("%s has two passwords, but all listeners share their users: give it one", name)
	}
	r.Rules.Passwords[name] = password
	return nil
}

// A variable is about security if its name or its value says so. One of the two survives a spelling mistake.
var (
	securityName = regexp.MustCompile(`\b(sasl|jaas|ssl|tls|authori[sz]er|acls?|everyone|super|principal|kerberos|` +
		`(key|trust)store|delegation|client\.(users?|passwords?))\b`)
	securityValue = regexp.MustCompile(`(?i:sasl_|(^|[:,])ssl($|[:,]))|Authorizer|LoginModule|User:`)
	// noSecurity matches the values that turn a feature off, or are Kafka's default.
	noSecurity = regexp.MustCompile(`(?i)^(none|no|false|jks|plaintext|\S+\.DefaultKafkaPrincipalBuilder)$`)
	// otherConnections matches the configs of connections that Felix does not have, and the options of the JVM.
	otherConnections = regexp.MustCompile(
		`zookeeper|inter\.broker|controller|^confluent\.|jmx|opts$|^log4j|endpoint\.identification|sasl\.mechanisms?$`,
	)
)

// securityKeys returns the keys that a securityReader understands, even if the other variables make them unnecessary.
func securityKeys(listeners syntax.PerListener) []string {
	keys := []string{
		"authorizer.class.name", "allow.everyone.if.no.acl.found", "super.users", "client.users", "client.passwords",
		"client.listener.name", "security.protocol", "early.start.listeners",
	}
	prefixes := []string{""}
	for _, l := range listeners {
		prefixes = append(prefixes, "listener.name."+l.Name+".")
	}
	for _, prefix := range prefixes {
		keys = append(keys, normalizeKey(prefix+"sasl.enabled.mechanisms"), normalizeKey(prefix+"sasl.jaas.config"))
		for _, mechanism := range containerMechanisms {
			keys = append(keys, normalizeKey(prefix+mechanism+".sasl.jaas.config"))
		}
	}
	return append(keys, kafkaListenerConfigs...)
}

// checkSecurityVariables rejects each variable about security that Felix would ignore although Kafka might not, or that
// is misspelled. The container could otherwise be more open than its user expects.
func checkSecurityVariables(environ []string, vars kafkaVariables, listeners syntax.PerListener, hasSASL bool) error {
	known := securityKeys(listeners)
	declared := vars["listeners"].value+vars["advertised.listeners"].value+
		vars["listener.security.protocol.map"].value != ""
	declared = declared || slices.Contains(environ, "ALLOW_PLAINTEXT_LISTENER=yes")
	var errs syntax.ErrorList
	for _, kv := range environ {
		key, v := parseKafkaVariable(kv)
		prefix, rest, _ := strings.Cut(strings.ToUpper(v.name), "_")
		meant := cmp.Or(key, normalizeKey(strings.TrimPrefix(rest, "CFG_")))
		switch {
		case v.value == "", syntax.EditDistance(prefix, "KAFKA") > 2:
		case syntax.IsLinkVariable(v.name, map[string]string{v.name: v.value}):
		case key == createTopicsKey, otherConnections.MatchString(meant):
		case noSecurity.MatchString(v.value) && !strings.Contains(meant, "allow"): // to allow nothing asks for security
		case !securityName.MatchString(meant) && !securityValue.MatchString(v.value):
		case !slices.Contains(known, key):
			errs = append(errs, unknownSecurityVariable(v.name, meant, known))
		case hasSASL:
		case key == "security.protocol", !declared && (strings.Contains(key, "sasl") || strings.HasPrefix(key, "client.")):
			errs.Addf("%s is set, but the listener has no authentication: remove it, or add a SASL_PLAINTEXT "+
				"listener to KAFKA_LISTENERS", v.name)
		}
	}
	return errors.Join(errs...)
}

// securesUnknownListener reports whether the protocol map secures a name that is neither a listener nor a protocol.
func securesUnknownListener(protocols, listeners syntax.PerListener) bool {
	return slices.ContainsFunc(protocols, func(p syntax.ListenerValue) bool {
		_, isProtocol := syntax.SecurityProtocols[p.Name]
		return !isProtocol && listeners.Get(p.Name) == "" && !strings.EqualFold(strings.TrimSpace(p.Value), "PLAINTEXT")
	})
}

func unknownSecurityVariable(name, key string, known []string) error {
	if near := syntax.Closest(key, known); near != nil {
		name += " (did you mean KAFKA_" + strings.ToUpper(strings.ReplaceAll(near[0], ".", "_")) + "?)"
	}
	return securityError(name + " is an unknown or unsupported security setting")
}

// Warnings describes who can use the container, given its listeners without authentication.
func (s *ContainerSecurity) Warnings(anonymous []string) (out []string) {
	if s.Rules.Authorizer == access.AllowEveryone {
		out = append(out, "the authorizer allows everyone on each resource that has no ACL; until the cluster has one, "+
			"every client can also change ACLs")
	}
	if !s.NeedsCredentials() {
		return append(out, "this development container is open: anyone who can reach its Kafka ports can read "+
			"and change every topic; for TLS and authentication, see "+ProductionGuide)
	}
	anonymousIsSuperUser := s.Rules.Authorizer != access.DenyByDefault ||
		slices.Contains(s.Rules.SuperUsers, access.AnonymousUser)
	for _, name := range anonymous {
		if anonymousIsSuperUser {
			out = append(out, "anyone who can reach the Kafka listener "+name+" can change every topic and create users")
		}
	}
	if len(s.Mechanisms) > 0 && len(s.Rules.Passwords) == 0 {
		out = append(out, "the variables name no user for SASL: set KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS, or "+
			"run felixctl user create")
	}
	return append(out, "this development container sends passwords and records without TLS; see "+ProductionGuide)
}
