package api

import (
	"errors"
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/internal/auth"
)

const operatorsOnlyRetryAfter = 5 * time.Second

// checkOperatorsOnly rejects everyone but operators until a recovered region is reopened, because the recovery may have
// lost revocations and erasures. The error is temporary (503), so clients keep their credentials and their records.
func (s *Server) checkOperatorsOnly(r *http.Request, rt *route) error {
	sender := principalOf(r)

	// Anonymous routes stay open. They show no entries, and the state machine itself rejects the proofs.
	if rt.role == auth.Anonymous || sender.IsInternal() || s.cfg.OperatorsOnly == nil {
		return nil
	}

	// Monitoring must report that the region is closed. A credential whose revocation was lost can then read the
	// metrics too, which is acceptable because they show no entries and name no agents.
	if rt.path == metricsPath {
		return nil
	}

	// A node without a state must still be able to report why, so allow the agent routes. Only the routes for readers
	// return data that does not come from the state.
	restricted, err := s.cfg.OperatorsOnly()
	if errors.Is(err, fsm.ErrNoState) && rt.role == auth.Agent {
		return nil
	}
	if err != nil || !restricted {
		return err
	}

	// With open registration, a POST from this machine has the operator role, because it normally carries a signed
	// proof. A search carries none, so check it as a read.
	if rt.role < auth.Operator && r.Method == http.MethodPost {
		sender = sender.Delegate(r.URL.Path, bearerToken(r))
	}

	err = sender.Authorize(r.Context(), auth.Operator)
	if _, denied := errors.AsType[*auth.DeniedError](err); denied {
		return &UnavailableError{
			Reason: "The region was recovered and is serving only operators until an operator runs `bizra " +
				"region reopen`",
			RetryAfter: operatorsOnlyRetryAfter,
		}
	}
	return err
}
