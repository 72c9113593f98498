package production

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// The ports are fixed, because the tests have a network namespace of their own.
const (
	keycloakURL      = "http://127.0.0.1:8180"
	keycloakRealm    = keycloakURL + "/realms/acme"
	keycloakPassword = "password" // of every user; install.sh sets that of admin
	loopbackConsole  = "https://127.0.0.1:8443/console"

	// createRealm creates what the guide assumes, and the user bob, who gets no role.
	createRealm = `kcadm.sh create realms -f - <<END
{"realm": "acme", "enabled": true, "users": [
  {"username": "anna", "email": "anna@example.com", "firstName": "Anna", "lastName": "A", "enabled": true,
   "credentials": [{"type": "password", "value": "$KC_CLI_PASSWORD"}], "realmRoles": ["default-roles-acme"]},
  {"username": "bob", "email": "bob@example.com", "firstName": "Bob", "lastName": "B", "enabled": true,
   "credentials": [{"type": "password", "value": "$KC_CLI_PASSWORD"}], "realmRoles": ["default-roles-acme"]}]}
END
`
	// rdkafkaProducer writes a record to the topic in its argument, with the settings in rdkafka.properties.
	rdkafkaProducer = `import confluent_kafka, sys
settings = dict(line.strip().split("=", 1) for line in open("rdkafka.properties"))
errors = []
producer = confluent_kafka.Producer(settings)
producer.produce(sys.argv[1], "from-librdkafka", on_delivery=lambda error, _: errors.append(error and error.name()))
producer.flush(30)
sys.exit(0 if errors == [None] else str(errors))
`
)

// guideSection returns a section of a guide, with the addresses of the test's servers.
func guideSection(t *testing.T, page, heading string) string {
	_, section, _ := strings.Cut(testutil.ReadFile(t, "../../docs/guides/"+page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	return strings.NewReplacer("https://keycloak.example.com", keycloakURL, "felix-1", "127.0.0.1").Replace(section)
}

func TestKeycloakGuide(t *testing.T) {
	guide := guideSection(t, "single-sign-on.md", "Keycloak")
	steps, properties, settings := codeBlocks(guide, "sh"), codeBlocks(guide, "properties"), codeBlocks(guide, "yaml")
	oauthProperties := codeBlocks(guideSection(t, "kafka-security.md", "OAUTHBEARER"), "properties")
	if len(steps) != 4 || len(properties) != 1 || len(settings) != 1 || len(oauthProperties) != 2 {
		t.Fatalf("the guides have other code blocks than this test runs:\n%s", guide)
	}
	authenticate, configure, _ := strings.Cut(steps[0], "\n")
	trust, produce, login := steps[1], steps[2], steps[3]

	s := startKeycloakSite(t, settings[0])
	s.run(authenticate + "\n" + createRealm + configure)
	secret := strings.TrimSpace(testutil.ReadFile(t, "billing.secret"))
	s.writeFile("billing.properties", strings.Replace(properties[0], "SECRET", secret, 1))
	s.run("felixctl topic create orders; felixctl topic create payroll")

	// The roles in the nested claim grant nothing until the issuer names that claim.
	s.run(strings.Replace(trust, "realm_access.roles", "roles", 1))
	s.expectText(s.signInToConsole("anna").page, `no groups in the claim "roles"`)
	s.run(trust)

	s.run(produce)
	s.writeFile("producer.py", rdkafkaProducer)
	s.writeFile("rdkafka.properties", strings.NewReplacer(
		"https://login.example.com/token", keycloakRealm+"/protocol/openid-connect/token", "...", secret,
		"tenant=acme", "tenant=default",
	).Replace(oauthProperties[1])+"bootstrap.servers=127.0.0.1\nsecurity.protocol=SASL_SSL\nssl.ca.location="+caFile)
	s.run("$PYTHON producer.py orders")
	s.expectFailure("$PYTHON producer.py payroll", "TOPIC_AUTHORIZATION_FAILED")

	anna := s.signInToConsole("anna")
	anna.open(loopbackConsole + "/streams/default/orders")
	s.expectText(anna.page, "anna@example.com", "hello", "from-librdkafka")
	s.expectText(s.signInToConsole("bob").page, "has no permissions", `"default-roles-acme"`)

	s.expectText(s.loginAs("bob", login), "has no permissions", `"default-roles-acme"`)
	s.expectText(s.loginAs("anna", login), "logged in as", "hello", "from-librdkafka")
	s.expectText(s.loginAs("anna", strings.Replace(login, "login", "login --device", 1)), "logged in as", "hello")
	s.expectRejected("felixctl pub payroll x")

	s.run(`id=$(kcadm.sh get users -r acme -q username=anna --fields id --format csv --noquotes)
		felixctl issuer revoke --context production ` + keycloakRealm + ` "$id"`)
	s.expectRejected("felixctl consume orders --exit")
}

// startKeycloakSite starts Keycloak and one node with additional settings, and connects felixctl as the administrator.
func startKeycloakSite(t *testing.T, settings string) *site {
	s, awaitKeycloak := startKeycloak(t)
	s.run("felix init; cat >> felix-config/node-1/felix.yml <<END\n" + settings + "END")
	s.startProgram("felix.log", "exec felix serve --config felix-config/node-1/felix.yml")
	s.run("felixctl context add production --from felix-config/felixctl.toml --use; felixctl cluster status --wait")
	awaitKeycloak()
	return s
}

// startKeycloak returns a site without nodes, and a function that waits until its Keycloak is ready.
func startKeycloak(t *testing.T) (_ *site, await func()) {
	s := &site{T: t, nodes: map[string]*harness.Process{}}
	home, cache := t.TempDir(), filepath.Join(harness.ModuleDir(), ".cache")
	felix, err := harness.FelixBinary()
	s.check(err)
	s.shell = []string{
		"env", "-i", "HOME=" + home, "PATH=" + home + ":" + home + "/keycloak/bin:" + os.Getenv("PATH"),
		"PYTHON=" + cache + "/venv/bin/python", "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 -Duser.home=" + home,
		"KC_CLI_PASSWORD=" + keycloakPassword, "bash", "-c",
	}
	s.check(os.Symlink(harness.KafkaJars(), filepath.Join(home, "jars")))
	t.Chdir(home)
	// Keycloak keeps its database in its installation, so it runs from a copy.
	s.run(fmt.Sprintf("cp -r %q keycloak; install %q %q .", cache+"/keycloak-26.7.3", felix, felix+"ctl"))
	s.writeFile("kafka-console-producer.sh",
		"#!/bin/sh\nexec java $KAFKA_OPTS -cp 'jars/*' org.apache.kafka.tools.ConsoleProducer \"$@\"\n")
	s.writeFile("xdg-open", "#!/bin/sh\n") // the test is the browser
	s.run("chmod +x kafka-console-producer.sh xdg-open")
	// kc.sh runs Java as a child process, which would survive it outside a PID namespace.
	keycloak := s.startProgram("keycloak.log", "exec unshare --pid --kill-child "+
		"kc.sh start --optimized --cache local --http-enabled true --http-port 8180 --hostname "+keycloakURL)
	return s, func() {
		s.check(keycloak.WaitReady(t.Context(), func() bool {
			resp, err := http.Get(keycloakURL + "/realms/master")
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		}))
	}
}

func (s *site) writeFile(name, text string) {
	s.Helper()
	s.check(os.WriteFile(name, []byte(text), 0o600))
}

func (s *site) expectText(text string, parts ...string) {
	s.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			s.Fatalf("no %q in:\n%s", part, text)
		}
	}
}

func (s *site) expectFailure(script, want string) {
	s.Helper()
	out, err := s.try(script)
	if err == nil {
		s.Fatalf("%s succeeded", script)
	}
	s.expectText(out, want)
}

// loginAs runs a script that begins with felixctl login, signs in at the URL that it prints, and returns its output.
func (s *site) loginAs(user, script string) string {
	s.Helper()
	p := s.startProgram(filepath.Join(s.TempDir(), "login.log"), "set -e; "+script)
	var target string
	s.check(p.WaitReady(s.Context(), func() bool {
		target = regexp.MustCompile(`http://\S+\s`).FindString(p.LogTail())
		return target != ""
	}))
	s.newBrowser().signIn(strings.TrimSpace(target), user)
	s.await(func() error {
		if p.CheckAlive() == nil {
			return fmt.Errorf("still running: %s", script)
		}
		return nil
	})
	return p.LogTail()
}

func (s *site) signInToConsole(user string) *formBrowser {
	s.Helper()
	b := s.newBrowser()
	b.signIn(loopbackConsole+"/signin/oidc?tenant=default", user)
	return b
}

// formBrowser follows redirects, keeps cookies and submits Keycloak's forms.
type formBrowser struct {
	site     *site
	client   *http.Client
	location *url.URL
	page     string // without HTML escapes
}

func (s *site) newBrowser() *formBrowser {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(testutil.ReadFile(s, caFile)))
	jar, err := cookiejar.New(nil)
	s.check(err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &formBrowser{site: s, client: &http.Client{Jar: jar, Transport: transport, Timeout: timeout}}
}

func (b *formBrowser) load(resp *http.Response, err error) {
	b.site.check(err)
	page, err := io.ReadAll(resp.Body)
	b.site.check(err)
	b.site.check(resp.Body.Close())
	b.location, b.page = resp.Request.URL, html.UnescapeString(string(page))
}

func (b *formBrowser) open(target string) { b.load(b.client.Get(target)) }

// signIn opens target and submits the sign-in form. The device flow also has a form that asks for consent.
func (b *formBrowser) signIn(target, user string) {
	b.open(target)
	b.submit(url.Values{"username": {user}, "password": {keycloakPassword}})
	if code := regexp.MustCompile(`name="code" value="([^"]+)"`).FindStringSubmatch(b.page); code != nil {
		b.submit(url.Values{"code": {code[1]}, "accept": {"Yes"}})
	}
}

func (b *formBrowser) submit(fields url.Values) {
	action := regexp.MustCompile(`<form[^>]* action="([^"]+)"`).FindStringSubmatch(b.page)
	if action == nil {
		b.site.Fatalf("%s has no form:\n%s", b.location, b.page)
	}
	target, err := b.location.Parse(action[1])
	b.site.check(err)
	b.load(b.client.PostForm(target.String(), fields))
}
