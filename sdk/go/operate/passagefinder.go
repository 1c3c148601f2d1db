package operate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	reportPollInterval = 10 * time.Second
	republishInterval  = time.Hour // after which a passage is published again
	reportAgeMax       = 30 * 24 * time.Hour
	searchPagesMax     = 40  // of entries in one search
	reportsPerOwnerMax = 200 // reports, so that one owner cannot fill a search

	operatorsOwner = ":operators" // they count as one owner; no owner's name has a colon
)

// ErrNoReader is returned if the client is not authorized to read the region's reports.
var ErrNoReader = errors.New(
	"viewing reports requires the reader role: run `bizra access token --name NAME --role reader`")

// PassageFinder finds passages shared by a region's prompt injection reports. It is not safe for concurrent use.
type PassageFinder struct {
	Region *client.Client
	Sender client.Sender // the agent that publishes; without a key, nothing is published

	lastReportMarker string         // from latestReportMarker, before the last complete round
	republishAt      time.Time      // when published is forgotten
	published        map[string]int // the number of reports, by statement
}

// FinderResult is the result of one round.
type FinderResult struct {
	Reports   int               `json:"reports"` // number of reports searched
	Passages  []pattern.Passage `json:"passages"`
	Published int               `json:"published"` // passages that were new, newly reported, or due for renewal
}

// Watch runs a round after each new report and once an hour, until ctx is done. It retries on error.
func (f *PassageFinder) Watch(ctx context.Context, onRound func(FinderResult, error)) {
	for periodic.Sleep(ctx, reportPollInterval) == nil {
		marker, err := f.latestReportMarker(ctx)
		if err == nil && marker == f.lastReportMarker && time.Now().Before(f.republishAt) {
			continue
		}

		result, err := f.RunRound(ctx)
		if ctx.Err() == nil {
			onRound(result, err)
		}
	}
}

// RunRound runs one search and publishes the passages not yet published in the current hour. It is safe to retry after
// an error.
func (f *PassageFinder) RunRound(ctx context.Context) (FinderResult, error) {
	f.lastReportMarker = ""
	marker, err := f.latestReportMarker(ctx)
	if err != nil {
		return FinderResult{}, err
	}
	reports, err := f.readReports(ctx)
	if err != nil {
		return FinderResult{}, err
	}

	now := time.Now()
	if !now.Before(f.republishAt) {
		f.published = map[string]int{}
		f.republishAt = now.Add(republishInterval)
	}

	result := FinderResult{Reports: len(reports), Passages: []pattern.Passage{}}
	for _, passage := range pattern.Find(reports, pattern.OwnersMin, now.UnixMilli()) {
		result.Passages = append(result.Passages, passage)
		shared := passage.Pattern()
		if f.Sender.Key == nil || f.published[shared.Statement] == passage.Reports {
			continue
		}

		if _, err := Elevate(ctx, f.Region, f.Sender, shared); err != nil {
			return result, fmt.Errorf("publish %s: %w", passage.Name, err)
		}
		f.published[shared.Statement] = passage.Reports
		result.Published++
	}

	f.lastReportMarker = marker
	return result, nil
}

// reportQuery returns the query for accepted reports that are at most reportAgeMax old.
func reportQuery(limit int) wire.EntryQuery {
	return wire.EntryQuery{
		Action:  action.PatternReport,
		Outcome: wire.OutcomeAccepted,
		Since:   time.Now().Add(-reportAgeMax),
		Limit:   limit,
	}
}

// latestReportMarker returns a string that changes when a report is added or the latest one is erased. It returns "" if
// there is no report.
func (f *PassageFinder) latestReportMarker(ctx context.Context) (string, error) {
	page, err := f.Region.Entries(ctx, reportQuery(1), "")
	if err != nil || len(page.Entries) == 0 || page.Entries[0].Receipt == nil {
		return "", err
	}

	// The number of attachments is part of the result, so that erasing the report causes another round.
	entry := &page.Entries[0]
	if entry.Sent == nil {
		return "", ErrNoReader
	}
	attachments, err := f.Region.Attachments(ctx, entry.Receipt.Digest, "")
	return fmt.Sprint(entry.Receipt.Digest, "/", len(attachments)), err
}

// readReports returns the latest reports that are not erased and whose signers are not revoked.
func (f *PassageFinder) readReports(ctx context.Context) ([]pattern.Report, error) {
	collector := reportCollector{region: f.Region, owners: map[string]string{}, counts: map[string]int{}}
	query := reportQuery(wire.PageItemsMax)
	for range searchPagesMax {
		page, err := f.Region.Entries(ctx, query, "")
		if err != nil {
			return nil, err
		}

		for i := 0; i < len(page.Entries) && len(collector.reports) < pattern.ReportsMax; i++ {
			if err := collector.addReport(ctx, &page.Entries[i]); err != nil {
				return nil, err
			}
		}

		if page.Next == 0 || len(collector.reports) == pattern.ReportsMax {
			break
		}
		query.Before = page.Next
	}
	return collector.reports, nil
}

// reportCollector collects the reports of one search.
type reportCollector struct {
	region  *client.Client
	owners  map[string]string // by signer; "" if it is revoked
	counts  map[string]int    // of reports, by owner
	reports []pattern.Report
}

// addReport adds an entry's report, unless it is erased, its signer is revoked, or its owner has reached the limit.
func (c *reportCollector) addReport(ctx context.Context, entry *wire.Entry) error {
	if entry.Sent == nil || entry.Receipt == nil {
		return ErrNoReader
	}
	owner, err := c.lookUpOwner(ctx, entry.AgentID)
	if err != nil || owner == "" || c.counts[owner] == reportsPerOwnerMax {
		return err
	}
	c.counts[owner]++

	attachments, err := c.region.Attachments(ctx, entry.Receipt.Digest, "")
	if err != nil || len(attachments) == 0 {
		return err
	}

	c.reports = append(c.reports, pattern.Report{
		Session:    entry.Sent.Name,
		Owner:      owner,
		Text:       attachments[0].Text,
		TimeMillis: int64(entry.RecordedAt()),
	})
	return nil
}

// lookUpOwner returns a signer's registered owner, or "" if the signer is unknown or revoked. It asks the region,
// because a report could claim any owner.
func (c *reportCollector) lookUpOwner(ctx context.Context, signer string) (string, error) {
	if strings.HasPrefix(signer, outcome.OperatorPrefix) {
		return operatorsOwner, nil
	}
	if owner, known := c.owners[signer]; known {
		return owner, nil
	}

	agent, err := c.region.Agent(ctx, signer)
	if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return "", err
	}

	c.owners[signer] = ""
	if err == nil && agent.Revoked == 0 {
		c.owners[signer] = agent.Owner
	}
	return c.owners[signer], nil
}
