package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

// DescribeUserScramCredentials and AlterUserScramCredentials, version 0.
//
// SCRAM is not supported, but kafka-configs.sh describes SCRAM credentials along with user quotas. Describing all users
// returns an empty list. Describing or deleting a named user returns RESOURCE_NOT_FOUND.
//
// Differences from Kafka: adding a credential fails with UNSUPPORTED_SASL_MECHANISM.

var errNoSCRAM = errcode.New(errcode.UnsupportedSASLMechanism, "SCRAM is not supported")

func handleDescribeSCRAM(c *call) {
	req := c.req.(*kmsg.DescribeUserSCRAMCredentialsRequest)
	resp := c.emptyResponse().(*kmsg.DescribeUserSCRAMCredentialsResponse)
	resp.Results = []kmsg.DescribeUserSCRAMCredentialsResponseResult{}
	if !c.caller().Authenticated() {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(errUnauthenticated)
		c.reply(resp)
		return
	}
	seen := keyCounts[string]{}
	for i := range req.Users {
		seen.add(req.Users[i].Name)
	}
	for i := range req.Users {
		name := req.Users[i].Name
		duplicate := seen.repeated(name)
		if seen.markHandled(name) {
			continue
		}
		r := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
		r.User, r.CredentialInfos = name, []kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{}
		err := errcode.Newf(errcode.ResourceNotFound, "user %.64q has no SCRAM credentials", name)
		if duplicate {
			err = errcode.Newf(errcode.DuplicateResource, "duplicate user %.64q", name)
		}
		r.ErrorCode, r.ErrorMessage = c.errorFields(err)
		resp.Results = append(resp.Results, r)
	}
	c.reply(resp)
}

func handleAlterSCRAM(c *call) {
	req := c.req.(*kmsg.AlterUserSCRAMCredentialsRequest)
	resp := c.emptyResponse().(*kmsg.AlterUserSCRAMCredentialsResponse)
	resp.Results = []kmsg.AlterUserSCRAMCredentialsResponseResult{}
	seen := keyCounts[string]{}
	for i := range req.Deletions {
		seen.add(req.Deletions[i].Name)
	}
	for i := range req.Upsertions {
		seen.add(req.Upsertions[i].Name)
	}
	result := func(name string, err error) {
		if !c.caller().Authenticated() {
			err = errUnauthenticated
		}
		if seen.repeated(name) {
			err = errcode.Newf(errcode.DuplicateResource, "duplicate user %.64q", name)
		}
		if seen.markHandled(name) {
			return
		}
		r := kmsg.NewAlterUserSCRAMCredentialsResponseResult()
		r.User = name
		r.ErrorCode, r.ErrorMessage = c.errorFields(err)
		resp.Results = append(resp.Results, r)
	}
	for i := range req.Deletions {
		result(req.Deletions[i].Name, errcode.Newf(errcode.ResourceNotFound, "user %.64q has no SCRAM credentials",
			req.Deletions[i].Name))
	}
	for i := range req.Upsertions {
		result(req.Upsertions[i].Name, errNoSCRAM)
	}
	c.reply(resp)
}
