package sqs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/smithy-go"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// productionNode is a node from felix init, with the guide's user. It has the default ports, so only one can run.
type productionNode struct {
	admin         *terminal
	keyID, secret string
	transport     *http.Client
}

const productionAddr = "localhost:8082"

// startProductionNode also gives the user the guide's permissions on the named queues.
func startProductionNode(t *testing.T, queues ...string) *productionNode {
	felix := felixBinary(t)
	s := (&endpoint{felixctl: felix + "ctl --config felix-config/felixctl.toml"}).terminal(t)
	s.run(felix + " init --http")
	node := s.start(felix + " serve --config felix-config/*/felix.yml --ready-file ready")
	testutil.Must(t, node.WaitReady(t.Context(), func() bool { return harness.ReadReadyFile(s.dir+"/ready") != nil }))
	createUser := strings.TrimSpace(example(t, guide, "felixctl user create"))
	for _, queue := range queues {
		createUser += " --grant stream.publish,stream.subscribe,stream.manage:" + strings.Replace(queue, ".", "/", 1)
	}
	s.run(createUser)
	s.run("keytool -importcert -file felix-config/ca.pem -keystore ca.p12 -storepass password -noprompt")

	n, roots := &productionNode{admin: s}, x509.NewCertPool()
	n.keyID, n.secret, _ = strings.Cut(s.run(`. mailer.env; echo -n "$AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY"`), " ")
	roots.AppendCertsFromPEM([]byte(s.run("cat felix-config/ca.pem")))
	n.transport = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	return n
}

// endpoint returns the endpoint at addr, which is the node's or that of a proxy.
func (n *productionNode) endpoint(t *testing.T, addr string) *endpoint {
	url, ca := "https://"+addr, filepath.Join(n.admin.dir, "felix-config", "ca.pem")
	return &endpoint{
		url: url, ca: ca, client: newClient(url, n.keyID, n.secret, n.transport),
		setUp: guideSettings(t, url) + fmt.Sprintf(`. %[1]s/mailer.env
export AWS_CA_BUNDLE=%[2]s NODE_EXTRA_CA_CERTS=%[2]s
JAVA_TOOL_OPTIONS+=' -Djavax.net.ssl.trustStore=%[1]s/ca.p12 -Djavax.net.ssl.trustStorePassword=password'`,
			n.admin.dir, ca),
	}
}

// startNginx runs a configuration like that of the HTTP guide, with the node's certificate. It returns its address.
func (n *productionNode) startNginx(t *testing.T, config string) string {
	port, err := harness.FreePort()
	testutil.Must(t, err)
	addr, s := fmt.Sprint("localhost:", port), new(endpoint).terminal(t)
	s.run(fmt.Sprintf("cp %s/felix-config/{ca.pem,*/server.{pem,key}} .", n.admin.dir))
	config = regexp.MustCompile(`10\.0\.0\.\d`).ReplaceAllString(config, "127.0.0.1")
	config = strings.NewReplacer("443", fmt.Sprint("127.0.0.1:", port), "/etc/nginx/felix-ca", "ca",
		"/etc/nginx/site.", "server.").Replace(config)
	for module := range strings.FieldsSeq("client_body proxy fastcgi uwsgi scgi") {
		config += module + "_temp_path temp;\n"
	}
	s.save("nginx.conf", `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
		http { access_log off; `+config+"}")
	testutil.Must(t, s.start(`/usr/sbin/nginx -e stderr -p "$PWD" -c nginx.conf`).WaitReady(t.Context(), func() bool {
		c, err := net.Dial("tcp", addr)
		return err == nil && c.Close() == nil
	}))
	return addr
}

func nginxExample(t *testing.T) string { return example(t, "guides/http.md", "upstream felix") }

func TestProductionNodeAcceptsOnlyAValidSignature(t *testing.T) {
	testutil.Slow(t)
	n := startProductionNode(t)
	proxy := n.startNginx(t, nginxExample(t))
	rewritingProxy := n.startNginx(t, strings.Replace(nginxExample(t), "proxy_set_header Host $http_host;", "", 1))
	for name, c := range map[string]struct{ addr, keyID, secret, queue, code, message string }{
		"direct":         {productionAddr, n.keyID, n.secret, "mail", "", ""},
		"behind nginx":   {proxy, n.keyID, n.secret, "mail", "", ""},
		"rewritten host": {rewritingProxy, n.keyID, n.secret, "mail", "SignatureDoesNotMatch", "Host header"},
		"wrong secret":   {productionAddr, n.keyID, n.secret + "A", "mail", "SignatureDoesNotMatch", "key pair"},
		"dummy keys":     {productionAddr, "dev", "dev", "mail", "InvalidClientTokenId", "felixctl user create"},
		"another queue":  {productionAddr, n.keyID, n.secret, "orders", "AccessDenied", "group.manage"},
	} {
		t.Run(name, func(t *testing.T) {
			client := newClient("https://"+c.addr, c.keyID, c.secret, n.transport)
			out, err := client.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: &c.queue})
			if c.code == "" {
				if testutil.Must(t, err); *out.QueueUrl != "https://"+c.addr+"/000000000000/mail" {
					t.Errorf("got the URL %s", *out.QueueUrl)
				}
				return
			}
			e, ok := errors.AsType[smithy.APIError](err)
			if !ok || e.ErrorCode() != c.code || !strings.Contains(e.ErrorMessage(), c.message) {
				t.Errorf("got %v, want %s with %q", err, c.code, c.message)
			}
		})
	}
}

func TestCeleryRunsWithTheLeastPermissions(t *testing.T) {
	testutil.Slow(t)
	n := startProductionNode(t)
	e := n.endpoint(t, productionAddr)
	createGuidesQueues(t, e, e.terminal(t))
	n.admin.run(example(t, "reference/sqs.md", "felixctl user create"))
	terminalOf := func(user string) *terminal {
		as := *e
		as.setUp += fmt.Sprintf("\n. %s/%s.env", n.admin.dir, user)
		return celeryTerminal(t, &as, "mail")
	}
	terminalOf("shop").sendTasks([]string{"anna@example.com", "nobody"})
	terminalOf("worker").start(example(t, guide, "celery -A")).awaitAttempts("anna@example.com", "nobody", "nobody")
	e.awaitCounts(t, new("mail-dead"), 1)
	e.awaitCounts(t, new("mail"), 0)
}
