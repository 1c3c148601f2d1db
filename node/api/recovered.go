package api

import (
	"errors"
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/internal/auth"
)

const operatorsOnlyRetryAfter = 5 * time.Second

// checkOperatorsOnly refuses everybody but operators while a recovered region may have lost revocations and erasures.
// The refusal is temporary, so clients keep their credentials and their records.
//
// Routes without a role stay open. They show no entries, and the state machine refuses the proofs.
func (s *Server) checkOperatorsOnly(r *http.Request, rt *route) error {
	sender := principalOf(r)
	if rt.role == auth.Anonymous || sender.IsInternal() || s.cfg.OperatorsOnly == nil {
		return nil
	}

	// A node without a state must be able to say why. Only readers' routes have data from elsewhere.
	restricted, err := s.cfg.OperatorsOnly()
	if errors.Is(err, fsm.ErrNoState) && rt.role == auth.Agent {
		return nil
	}
	if err != nil || !restricted {
		return err
	}

	// In a public region, a POST from this machine counts as an operator's, because it must have a signed proof. A
	// search has none, so it is checked as a read.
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
