package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// This file has the pending requests of nodes without an invitation. They are in no ledger, and have no name.

const (
	// requestWaitDefault is how long accept waits for a request. A waiting node repeats it every few seconds.
	requestWaitDefault = 30 * time.Second
	requestPoll        = 500 * time.Millisecond
)

// resolveFingerprints replaces the fingerprints among accept's arguments. It returns the names of grants, and the
// pending requests. One of the two is empty.
func (opts *accessAcceptOptions) resolveFingerprints(
	cmd *cobra.Command, region *client.Client, args []string,
) (names []string, requests []wire.AccessRequest, err error) {
	var grants []wire.Grant
	if slices.ContainsFunc(args, isFingerprint) {
		if grants, err = region.Grants(cmd.Context()); err != nil {
			return nil, nil, err
		}
	}

	for _, arg := range args {
		if name, known := grantNamedBy(grants, arg); known {
			names = append(names, name)
			continue
		}

		request, err := opts.awaitRequest(cmd, region, arg)
		if err != nil {
			return nil, nil, err
		}
		if !slices.Contains(requests, request) {
			requests = append(requests, request)
		}
	}

	if len(names) > 0 && len(requests) > 0 {
		return nil, nil, usage.Errorf("%s has no invitation: accept it separately from %s",
			requests[0].Fingerprint, names[0])
	}
	return names, requests, nil
}

func isFingerprint(text string) bool {
	_, ok := connect.ParseFingerprint(text)
	return ok
}

// grantNamedBy returns the name that an argument stands for. known is false for a fingerprint that no grant has.
func grantNamedBy(grants []wire.Grant, arg string) (name string, known bool) {
	fingerprint, ok := connect.ParseFingerprint(arg)
	if !ok {
		return arg, true
	}

	for i := range grants {
		keys, err := operate.KeysOf(&grants[i])
		if err == nil && grants[i].Kind == string(grant.KindKey) && connect.FingerprintOf(keys) == fingerprint {
			return grants[i].Name, true
		}
	}

	// A name can look like a fingerprint in lower case.
	return arg, slices.ContainsFunc(grants, func(g wire.Grant) bool { return g.Name == arg })
}

// awaitRequest returns the pending request with a fingerprint. If the voters had no room for it, the first question
// reserves a place, and the node's next request takes that.
func (opts *accessAcceptOptions) awaitRequest(
	cmd *cobra.Command, region *client.Client, arg string,
) (wire.AccessRequest, error) {
	fingerprint, _ := connect.ParseFingerprint(arg) // the caller has checked it
	wait := requestWaitDefault
	if option.IsGiven(cmd, "timeout") {
		wait = opts.Timeout
	}

	deadline := time.Now().Add(wait)
	for polls := 1; ; polls++ {
		found, err := region.AccessRequests(cmd.Context(), fingerprint)
		if err != nil {
			return wire.AccessRequest{}, err
		}

		// The fingerprint is computed here, so a node that lies cannot put another key under it.
		for _, request := range found.Requests {
			key, err := federation.ParseKey(request.Key)
			if err == nil && connect.Fingerprint(key) == fingerprint {
				request.Fingerprint = fingerprint
				return request, nil
			}
		}

		if time.Now().After(deadline) {
			return wire.AccessRequest{}, fmt.Errorf("no join request from fingerprint %s within %v: "+
				"check the fingerprint, and make sure that `bizra node --join` or `bizra region recover` is still "+
				"running with this region's address%s",
				fingerprint, wait, missingVotersText(found, ". "))
		}
		if polls == 1 {
			cli.Remark(cmd, "Waiting for a request from %s.", fingerprint)
		}
		if err := periodic.Sleep(cmd.Context(), requestPoll); err != nil {
			return wire.AccessRequest{}, err
		}
	}
}

// acceptRequests asks about each pending request, and records them all in one entry.
func (opts *accessAcceptOptions) acceptRequests(
	cmd *cobra.Command, region *client.Client, requests []wire.AccessRequest,
) error {
	switch {
	case opts.replace != "" || len(opts.teams) > 0:
		return usage.Errorf("--replace and --teams do not apply to uninvited nodes: to replace a voter, " +
			"run `bizra invite voter --replace NAME`")
	case opts.name != "" && len(requests) > 1:
		return usage.Errorf("--name requires a single fingerprint")
	}

	var items []grant.Item
	var results []string
	for _, request := range requests {
		item, question, err := opts.itemFor(request)
		if err != nil {
			return err
		}
		if err := opts.confirmFingerprint(cmd, question, request.Fingerprint+" was not accepted"); err != nil {
			return err
		}

		items = append(items, item)
		results = append(results, fmt.Sprintf("accepted %s as %s", request.Fingerprint, item.Name))
	}

	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	receipt, err := operator.Grant(cmd.Context(), items...)
	if err != nil {
		return err
	}
	return signing.ShowReceipt(cmd, receipt, "%s", strings.Join(results, "; "))
}

// itemFor returns the grant that accepts a request, and the question to ask first. The node's response chooses only
// among the roles that are listed here.
func (opts *accessAcceptOptions) itemFor(request wire.AccessRequest) (item grant.Item, question string, err error) {
	key, err := federation.ParseKey(request.Key)
	if err != nil {
		return item, "", err
	}

	who := request.Fingerprint
	if request.Address != "" {
		who += " (at " + terminal.Escape(request.Address) + ")"
	}

	item = grant.Item{Name: cmp.Or(opts.name, grant.NameFor(request.Role, key)), Key: key}
	switch item.Role = grant.Role(request.Role); item.Role {
	case grant.ReadReplica:
		question = fmt.Sprintf("Accept %s as a read replica, with read access to the entire ledger?", who)
	case grant.Recovery:
		item.Owner = request.Owner
		item.ValidMillis = grant.RecoveryMillis
		question = fmt.Sprintf("Allow %s, which is recovering region %s, "+
			"to read your mirror of that ledger for %d hours?",
			who, terminal.Escape(request.Owner), grant.RecoveryMillis/grant.HourMillis)
	default:
		err = fmt.Errorf("%s requested the %q role, which requires an invitation", request.Fingerprint, request.Role)
	}
	return item, question, err
}

// fetchPendingRequests returns the requests for `bizra access list`. There are none for a user who is no operator.
func fetchPendingRequests(ctx context.Context, region *client.Client, role string) (*wire.AccessRequests, error) {
	found, err := region.AccessRequests(ctx, "")
	problem, isProblem := errors.AsType[*wire.Problem](err)
	if isProblem && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden) {
		return &wire.AccessRequests{Requests: []wire.AccessRequest{}}, nil
	}
	if err != nil {
		return nil, err
	}

	found.Requests = slices.DeleteFunc(found.Requests, func(r wire.AccessRequest) bool {
		return role != "" && r.Role != role
	})
	return found, nil
}

func printRequests(w io.Writer, found *wire.AccessRequests) {
	if len(found.Requests) > 0 {
		fmt.Fprintln(w, "\nPENDING REQUEST\tROLE\tFROM\tSINCE")
		for _, r := range found.Requests {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", terminal.Escape(r.Fingerprint), terminal.Escape(r.Role),
				terminal.Escape(cmp.Or(r.Owner, r.Address, "-")), minuteText(r.Since))
		}
		fmt.Fprintln(w, "\nAnyone can send a request, and this list may be incomplete. "+
			"Run `bizra access accept FINGERPRINT` only with the fingerprint shown on the node itself.")
	}

	if len(found.MissingVoters) > 0 {
		fmt.Fprintln(w, missingVotersText(found, "\n")+".")
	}
}

// missingVotersText says after a separator whose requests are missing. It returns "" if all voters have responded.
func missingVotersText(found *wire.AccessRequests, separator string) string {
	if len(found.MissingVoters) == 0 {
		return ""
	}
	return separator + "Could not list the pending requests on " +
		terminal.Escape(strings.Join(found.MissingVoters, ", ")) +
		": only a voter can collect them, and only from reachable voters"
}
