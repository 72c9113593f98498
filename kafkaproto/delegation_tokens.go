package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

// CreateDelegationToken and DescribeDelegationToken, versions 1 to 3.
// RenewDelegationToken and ExpireDelegationToken, 1 and 2.
//
//	2  flexible
//	3  owner and requester of a token (KIP-373)
//
// Delegation tokens are not supported. Like Kafka with tokens disabled, these APIs return
// DELEGATION_TOKEN_AUTH_DISABLED, or DELEGATION_TOKEN_REQUEST_NOT_ALLOWED on a listener without SASL.

var (
	errTokensDisabled = errcode.New(errcode.DelegationTokensDisabled, "delegation tokens are not supported")
	errTokensNeedSASL = errcode.New(errcode.DelegationTokenNotAllowed, "delegation tokens require SASL authentication")
)

func (c *call) delegationTokenError() error {
	if c.conn.listener.Verifier == nil {
		return errTokensNeedSASL
	}
	return errTokensDisabled
}

func handleCreateDelegationToken(c *call) {
	resp := c.emptyResponse().(*kmsg.CreateDelegationTokenResponse)
	resp.ErrorCode = c.errorCode(c.delegationTokenError())
	resp.IssueTimestamp, resp.ExpiryTimestamp, resp.MaxTimestamp, resp.HMAC = -1, -1, -1, []byte{}
	c.reply(resp)
}

func handleRenewDelegationToken(c *call) {
	resp := c.emptyResponse().(*kmsg.RenewDelegationTokenResponse)
	resp.ErrorCode, resp.ExpiryTimestamp = c.errorCode(c.delegationTokenError()), -1
	c.reply(resp)
}

func handleExpireDelegationToken(c *call) {
	resp := c.emptyResponse().(*kmsg.ExpireDelegationTokenResponse)
	resp.ErrorCode, resp.ExpiryTimestamp = c.errorCode(c.delegationTokenError()), -1
	c.reply(resp)
}

func handleDescribeDelegationToken(c *call) {
	resp := c.emptyResponse().(*kmsg.DescribeDelegationTokenResponse)
	resp.ErrorCode = c.errorCode(c.delegationTokenError())
	resp.TokenDetails = []kmsg.DescribeDelegationTokenResponseTokenDetail{}
	c.reply(resp)
}
