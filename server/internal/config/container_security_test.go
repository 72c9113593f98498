package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/server/internal/config/kafkaimage"
)

const (
	saslListener = "KAFKA_LISTENERS=MY_HOST://:9092|KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=MY_HOST:SASL_PLAINTEXT|"
	authorizer   = "KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer|"
	plainJAAS    = "_SASL_JAAS_CONFIG=org.apache.kafka.common.security.plain.PlainLoginModule required "
	scramJAAS    = "_SASL_JAAS_CONFIG=org.apache.kafka.common.security.scram.ScramLoginModule required "
	hostPrefix   = saslListener + "KAFKA_LISTENER_NAME_MY__HOST_"
	plainUsers   = hostPrefix + "PLAIN" + plainJAAS
)

func loadSecured(t *testing.T, variables string) (*Loaded, error) {
	return Load(Sources{Environ: append(strings.Split(variables, "|"), imageEnv+"="+t.TempDir())})
}

func TestContainerReadsUsersInEachSpelling(t *testing.T) {
	for _, c := range [][2]string{
		{plainUsers + `username="b" password="c" user_a="1";`, "map[a:1]"},
		{plainUsers + "\\\n" + `user_a = 'x;y' /* user_c="z" */ user_b="q\"//";`, `map[a:x;y b:q"//]`},
		{plainUsers + `user_a=1;|KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256`, "map[]"},
		{hostPrefix + "SCRAM-SHA-256" + scramJAAS + `username="a" password="1";`, "map[a:1]"},
		{hostPrefix + "SCRAM___SHA___512" + scramJAAS + `;`, "map[]"},
		{saslListener + "KAFKA" + plainJAAS + `user_a="1";`, "map[a:1]"},
		{saslListener + "KAFKA_CLIENT_USERS=a,b|KAFKA_CLIENT_PASSWORDS=1,2", "map[a:1 b:2]"},
		{authorizer + "KAFKA_SUPER_USERS=User:a; User:b;|KAFKA_SERVICE_PORT_SASL=1|KAFKA_ZOOKEEPER_SET_ACL=no", "map[]"},
	} {
		l, err := loadSecured(t, c[0])
		if err != nil {
			t.Fatalf("%s: %v", c[0], err)
		}
		if got := fmt.Sprint(l.Config.Container.Rules.Passwords); got != c[1] || l.Config.HTTPSecurity().Anonymous {
			t.Errorf("%s: got %s and %+v, want %s", c[0], got, l.Config.HTTPSecurity(), c[1])
		}
	}
}

func TestContainerStopsForSecurityThatItDoesNotUnderstand(t *testing.T) {
	for _, c := range [][2]string{
		{strings.Replace(authorizer, "IZER", "ISER", 1), "did you mean KAFKA_AUTHORIZER_CLASS_NAME"},
		{strings.Replace(authorizer, "AUTHOR", "ATHR", 1), "did you mean KAFKA_AUTHORIZER_CLASS_NAME"},
		{strings.Replace(authorizer, "KAFKA", "KAKFA", 1), "did you mean KAFKA_AUTHORIZER_CLASS_NAME"},
		{"KAFKA_LISTENER_SECURTY_PROTOCOL_MAP=PLAINTEXT:SASL_PLAINTEXT", "did you mean"},
		{"KAFKA_CLIENT_USERS=a|KAFKA_CLIENT_PASSWORDS=hunter2", "has no authentication"},
		{"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTXT:SASL_PLAINTEXT", "has no protocol"},
		{"KAFKA_LISTENER_SECURITY_PRTCOL_MAP=PLAINTEXT:sasl_plaintext", "did you mean"},
		{"KAFKA_LISTENERS=PLAINTEXT://:9092|KAFKA_SECURITY_PROTOCOL=SASL_PLAINTEXT", "has no authentication"},
		{"KAFKA_SSL_KEYSTORE_PASSWORD=hunter2", kafkaimage.ProductionGuide},
		{authorizer + "KAFKA_SUPER_USER=User:a", "did you mean KAFKA_SUPER_USERS"},
		{authorizer + "KAFKA_SUPER_USERS=User:a,User:b", "semicolon"},
		{authorizer + "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=flase", "true or false"},
		{authorizer + "KAFKA_PRINCIPAL_BUILDER_CLASS=Mine", kafkaimage.ProductionGuide},
		{saslListener + "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN,GSSAPI", "GSSAPI"},
		{saslListener + "KAFKA_LISTENER_NAME_MYHOST_PLAIN" + plainJAAS + `user_a="hunter2";`, "did you mean"},
		{saslListener + "KAFKA_OPTS=-Djava.security.auth.login.config=/missing", "mount the JAAS file"},
		{saslListener + "KAFKA_CLIENT_USERS=a,b|KAFKA_CLIENT_PASSWORDS=hunter2", "same number"},
		{hostPrefix + "PLAIN_SASL_SERVER_CALLBACK_HANDLER_CLASS=Ldap", kafkaimage.ProductionGuide},
		{hostPrefix + "PLAIN_SASL_JAAS_CONFIG=Krb5LoginModule required;", "Krb5LoginModule"},
		{plainUsers + `user_a="hunter2"`, "expected JAAS entries"},
		{plainUsers + `user_a="hunter2;`, "expected JAAS entries"},
		{plainUsers + `user_a="";`, "is empty"},
		{plainUsers + `usr_a="hunter2";`, "unknown JAAS option"},
		{plainUsers + `user_a="hunter2";|KAFKA_CLIENT_USERS=a|KAFKA_CLIENT_PASSWORDS=1`, "two passwords"},
	} {
		_, err := loadSecured(t, c[0])
		if err == nil || !strings.Contains(err.Error(), c[1]) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %q and no password", c[0], err, c[1])
		}
	}
}

func TestAuthorizerThatAllowsEveryoneStartsWithAWarning(t *testing.T) {
	l, err := loadSecured(t, authorizer+"KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=True")
	if err != nil || !l.Config.HTTPSecurity().Anonymous || !strings.Contains(fmt.Sprint(l.Warnings), "allows everyone") {
		t.Errorf("got %+v, %v", l, err)
	}
}

func TestOnlyALoopbackListenerOutsideTheImageKeepsDevelopmentMode(t *testing.T) {
	const loopback = "FELIX_KAFKA_LISTENERS=A://127.0.0.1:9093 FELIX_KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_PLAINTEXT "
	for variables, want := range map[string]bool{
		loopback: true,
		loopback + "FELIX_KAFKA_ADVERTISED_LISTENERS=A://localhost:1": true,
		loopback + "FELIX_KAFKA_ADVERTISED_LISTENERS=A://proxy:1":     false,
		loopback + imageEnv + "=" + t.TempDir():                       false,
		"FELIX_KAFKA_LISTENERS=A://127.0.0.1:9093,B://10.0.0.1:9094":  false,
	} {
		if l, err := Load(Sources{Environ: strings.Fields(variables)}); err != nil || l.Config.Development != want {
			t.Errorf("%s: got %v, want development mode %t", variables, err, want)
		}
	}
}

func TestContainerStartsWithVariablesThatAskForNoSecurity(t *testing.T) {
	_, err := loadSecured(t, "KAFKA_SSL_CLIENT_AUTH=none|KAFKA_SASL_ENABLED=false|KAFKA_TOPIC_USER_EVENTS=a|"+
		"KAFKA_UI_PASSWORD=b|KAFKA_TLS_TYPE=JKS|KAFKA_CLIENT_USERS=a|KAFKA_CLIENT_PASSWORDS=b|ALLOW_PLAINTEXT_LISTENER=yes")
	if err != nil {
		t.Error(err)
	}
}
