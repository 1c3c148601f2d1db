package api

import (
	"net/http"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

const peerParam = "peer"

// purgeRoute returns the route that deletes stores which were set aside. It must not become a POST: package auth
// expects a POST to carry a signed proof, and this request has none.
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

// purgeSetAside handles DELETE /v1/set-aside/{id}. It deletes a region's stores that this node has set aside, if the
// request names this node.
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
