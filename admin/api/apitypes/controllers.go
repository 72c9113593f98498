package apitypes

// Controllers lists the members of the metadata log.
type Controllers struct {
	Items []Controller `json:"items"`
}

// Controller is a member of the metadata log. It is not a voter until it has copied the log.
type Controller struct {
	NodeID   string `json:"node_id"`
	PeerAddr string `json:"peer_addr"`
	Voter    bool   `json:"voter"`
	Leader   bool   `json:"leader"`
}
