package client

import (
	"testing"

	"github.com/bizra/bizra/sdk/wire"
)

// TestEvent_String prints all kinds of events.
func TestEvent_String(t *testing.T) {
	for _, c := range []struct {
		event Event
		want  string
	}{
		{
			Event{Kind: wire.EventCertificate, Certificate: &wire.CertificateEvent{Region: "eu", Size: 7}},
			"certificate of region eu: 7 entries",
		},
		{
			Event{Kind: wire.EventLocal, Local: &wire.LocalEvent{Local: true}},
			"LOCAL ONLY: no contact with other regions; proofs are committed now and attested later",
		},
		{Event{Kind: wire.EventLocal, Local: &wire.LocalEvent{}}, "reconnected to other regions"},
		{
			Event{
				Kind:  wire.EventAlarm,
				Alarm: &wire.AlarmEvent{Kind: wire.AlarmEvidence, Region: "us", Detail: "it signed two ledgers"},
			},
			"ALARM evidence, region us: it signed two ledgers",
		},
		{
			Event{
				Kind:  wire.EventAlarm,
				Alarm: &wire.AlarmEvent{Kind: wire.AlarmRefused, Region: "us", Over: true},
			},
			"alarm cleared: refused, region us",
		},
	} {
		if got := c.event.String(); got != c.want {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}
