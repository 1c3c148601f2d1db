package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// chatServer prints the signature and the body of each request.
const chatServer = `
import http.server
import socketserver

class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.headers["webhook-signature"], self.rfile.read(int(self.headers["content-length"])).decode())
        self.send_response(204)
        self.end_headers()

server = socketserver.TCPServer(("", 8080), Hook)
print("listening")
server.serve_forever()
`

// TestGuides_Approvals follows the guide from a container's refund to the offline proof of who approved it.
func TestGuides_Approvals(t *testing.T) {
	tour := followApprovalsGuide(t, func(tour *hostsTour, approve hostStep) {
		// The operator's key does not count for a team, and a reader has none.
		tour.followText(`admin$ ! bizra approve 5c1e…
			you cannot approve this call: it requires team finance
			admin$ bizra invite reader --name rob
			bizra login bz1r…
			rob$ bizra login bz1r…
			rob$ ! bizra approve 5c1e…
			a login or token is not enough
			fay$ ! bizra approve 5c1e… --for 1h
			each call individually`)
		tour.follow([]hostStep{approve})
	})

	// A joined workstation can approve for the team too. Its own key gets no arguments.
	shop := "cd ../app && BIZRA_INVITATION=bz1a… python3 shop.py 700"
	tour.followText(`admin$ bizra invite workstation --name ada
		bizra up --team bz1l…
		ada$ bizra up --team bz1l… --approver --yes
		admin$ bizra access accept ada.approver --teams finance
		Allow … to approve calls for team finance and for agents owned by ada? [y/N] y
		pod-1$ ` + shop + `
		waits as 77d4…
		ada$ bizra approve --json | grep 77d4… | grep -v amount
		ada$ bizra approve 77d4…
		input amount: 700
		Approve this call? [y/N] y
		pod-2$ ` + shop + `
		refunded 700`)
}

func (h *hostsTour) followText(steps string) {
	h.follow(parseHostSteps("```console hosts\n" + steps + "```"))
}

// followApprovalsGuide runs all steps of the guide, but leaves the approval to decide.
func followApprovalsGuide(t *testing.T, decide func(tour *hostsTour, approve hostStep)) *hostsTour {
	tour := newHostsTour(t)
	guide := readTour(t, "docs/agents/approvals.md")
	block := func(language string) []byte {
		return []byte(regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(guide)[1])
	}

	app := filepath.Join(tour.homes, "app")
	if err := errors.Join(
		tour.installPythonSDK(app),
		os.WriteFile(filepath.Join(app, "shop.py"), block("python"), 0o600),
		os.WriteFile(filepath.Join(app, "policy.yaml"), block("yaml"), 0o600),
		os.WriteFile(filepath.Join(app, "chat.py"), []byte(chatServer), 0o600),
	); err != nil {
		t.Fatal(err)
	}

	chat := tour.start(hostStep{host: "chat", command: "python3 " + app + "/chat.py"})
	tour.expect(chat, "listening")

	steps := parseHostSteps(strings.NewReplacer(
		"cd /app", "cd "+app,
		"apply policy.yaml", "apply "+app+"/policy.yaml",
		"https://chat.example", "http://"+tour.network.Host("chat").Address+":8080",
	).Replace(guide))
	approve := slices.IndexFunc(steps, func(s hostStep) bool { return s.command == "bizra approve 5c1e…" })
	verify := len(steps) - 1

	tour.follow(steps[:approve])
	tour.expect(chat, "v1,…bizra approve "+tour.pasted["5c1e…"])
	decide(tour, steps[approve])

	tour.follow(steps[approve+1 : verify])
	tour.network.Host(steps[verify].host).Run("ip link set eth0 down")
	tour.follow(steps[verify:])
	return tour
}
