package localapi

import (
	"context"
	"errors"
	"fmt"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// SentReport is a report that the region has accepted.
type SentReport struct {
	Receipt *outcome.Receipt `json:"receipt"`
	Own     []pattern.Known  `json:"own_passages,omitempty"` // that the reports of this machine now share
}

// ReportExcerpt signs an excerpt that the person has read, and sends it to the region. Nothing else takes an excerpt
// off this machine. A repeat counts once.
func ReportExcerpt(
	ctx context.Context, home *homedir.Home, excerpt *injection.Excerpt, signer *operate.ApprovalSigner,
) (*SentReport, error) {
	receipt, err := signer.Report(ctx, excerpt.Conversation, excerpt.Text)
	if err != nil {
		return nil, err
	}

	own, err := injection.ExcerptsOf(home).MarkReported(excerpt)
	if err != nil {
		return nil, fmt.Errorf("the region received the report, but saving it locally failed: %w", err)
	}
	return &SentReport{Receipt: receipt, Own: own}, nil
}

// Report implements [operate.Workstation].
func (m machine) Report(ctx context.Context, call *operate.PendingCall, signer *operate.ApprovalSigner) error {
	excerpt, err := injection.ExcerptsOf(m.home).Excerpt(wire.ShortID(call.Call))
	if err != nil {
		return err
	}
	if excerpt.Text != call.Excerpt {
		return errors.New("the text to report has changed since you reviewed it")
	}

	_, err = ReportExcerpt(ctx, m.home, excerpt, signer)
	return err
}
