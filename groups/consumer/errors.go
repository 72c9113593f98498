package consumer

import "github.com/felixlog/felix/internal/errcode"

var (
	errAssignor   = errcode.New(errcode.UnsupportedAssignor, "the supported assignors are uniform and range")
	errGeneration = errcode.New(errcode.IllegalGeneration, "generation does not match the member's epoch")
	errProtocol   = errcode.New(errcode.InconsistentGroupProtocol, "no protocol in common with the group")
	errRejoin     = errcode.New(errcode.RebalanceInProgress, "the member must rejoin")
)
