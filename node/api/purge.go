package api

import (
	"net/http"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

const peerParam = "peer"

// purgeRoute must not become a POST. It has no signature, and package auth expects one in a POST.
func (s *Server) purgeRoute() route {
	return route{
		method:  http.MethodDelete,
		path:    "/v1/set-aside/{id}",
		role:    auth.Operator,
		summary: "Delete the copies of a region's ledger that this node has set aside",
		params: []param{
			pathID("Region name"),
			{in: inQuery, name: peerParam, description: "The target node's `peer_id`, from its status (required)"},
		},
		responseTypes: inJSON(wire.SetAside{}),
		errors:        []int{http.StatusConflict},
		handle:        s.purgeSetAside,
	}
}

func (s *Server) purgeSetAside(r *http.Request, a args) (*reply, error) {
	status, err := s.backend.Status(r.Context())
	if err != nil {
		return nil, err
	}

	// Clients and load balancers fail over to other nodes, whose copies the operator may want to keep.
	if a[peerParam] != status.PeerID {
		return nil, failf(http.StatusConflict, "Nothing was deleted because the peer parameter does not match "+
			"node %s, which received this request. Send the request to the intended node.", status.Node)
	}
	return jsonReply(s.backend.Purge(r.Context(), a[idParam]))
}
