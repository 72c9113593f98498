package console

import (
	"net/http"
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
)

// The REST API accepts any text as a subject, so a rule for a mistyped name succeeds and grants nothing. The checks in
// this file ask first. The user can proceed, because a role may get its rules later and a certificate needs no user.

const rolePrefix = "role:"

// hasKind reports whether a subject starts with its kind, such as "user:". The prefix "p:" is for minted tokens.
func hasKind(subject string) bool {
	return auth.IsPrincipal(subject) || strings.HasPrefix(subject, rolePrefix) || strings.HasPrefix(subject, "p:")
}

// checkRoles fails if assigning one of the roles would grant nothing.
func (r *request) checkRoles(roles ...string) error {
	// A user who may assign nothing should get the API's denial, and no question before it.
	if r.forced() || len(roles) == 0 || !r.hasAny(auth.RBACAssignmentManage) {
		return nil
	}
	rules, err := r.loadRules()
	if err != nil {
		return err
	}
	for _, role := range roles {
		switch {
		case len(rules.policies[role]) > 0 || len(rules.roles[role]) > 0:
		case !hasKind(role):
			return risky("No role named %s has rules, so it would grant nothing. Write its full name, such as %s.",
				role, rolePrefix+role)
		case !rules.hidden:
			return risky("The role %s has no rules that you may view, so it may grant nothing. Check its name.", role)
		}
	}
	return nil
}

// checkSubject fails if no client would get the rules of a subject. kind is the prefix to suggest.
func (r *request) checkSubject(subject, kind string) error {
	switch {
	case slices.Contains([]string{"", userPrefix, rolePrefix}, subject):
		return invalid("Enter a name after the prefix, such as %sshop.", kind)
	case r.forced(), subject == auth.AllUsers, !r.hasAny(auth.RBACAssignmentManage, auth.RBACPolicyManage):
		return nil
	}
	if name, isUser := strings.CutPrefix(subject, userPrefix); isUser {
		if statusOf(r.get(r.tenantPath("users", name), nil)) == http.StatusNotFound {
			return risky("The user %s does not exist. Check the name, unless it is that of a certificate.", name)
		}
	}
	if hasKind(subject) {
		return nil
	}
	rules, err := r.loadRules()
	if err != nil || len(rules.members[subject]) > 0 { // it is a role that does not follow the convention
		return err
	}
	return risky("The name %s has no prefix, so it matches no user or role. Write its full name, such as %s.",
		subject, kind+subject)
}

// ruleObject returns the object in the rule form. For Kafka's actions it also accepts the short forms of felixctl's
// grants, such as "group/pack*".
func (r *request) ruleObject() string {
	object := r.value("object")
	kind, name, _ := strings.Cut(object, "/")
	switch {
	case !strings.HasPrefix(r.value("allow"), "kafka."):
		return object
	case object == "cluster":
		return "kafka-cluster:" + r.tenant() + "/" + auth.KafkaClusterName
	case name != "" && slices.Contains([]string{"topic", "group", "txn"}, kind):
		return "kafka-" + kind + ":" + r.tenant() + "/" + name
	default:
		return object
	}
}

// suggestedObject is an example of a rule's object.
type suggestedObject struct {
	Object  string
	Actions []string // that can be granted on it
}

// Objects returns an example of each kind of object.
func (f ruleForm) Objects() (list []suggestedObject) {
	for _, pattern := range []string{
		"stream:T/default/*", "cache:T/default/*", "group:T/default/*/*", "namespace:T/default", "tenant:T", "cluster:*",
		"subject:T/*", "kafka-group:T/*", "kafka-topic:T/*", "kafka-txn:T/*", "kafka-cluster:T/" + auth.KafkaClusterName,
	} {
		s := suggestedObject{Object: strings.Replace(pattern, "T", f.Tenant, 1)}
		s.Actions = slices.DeleteFunc(f.Actions(), func(action string) bool {
			_, err := auth.ParsePermission(action + ":" + s.Object)
			return err != nil
		})
		list = append(list, s)
	}
	return list
}

// checkRule returns an error with examples if the rule form's action cannot be granted on its object.
func (r *request) checkRule() error {
	p := r.policy()
	_, err := auth.ParseRule(p.Action, p.Object)
	if err == nil {
		return nil
	}
	var examples []string
	for _, s := range (ruleForm{Tenant: r.tenant()}).Objects() {
		if slices.Contains(s.Actions, p.Action) {
			examples = append(examples, s.Object)
		}
	}
	if len(examples) == 0 {
		return invalid("%s", err)
	}
	return invalid("%s For %s, use an object like %s.", sentence(err.Error()), p.Action, strings.Join(examples, " or "))
}
