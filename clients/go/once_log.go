package ticketing

// This file has the log messages of Once, so that a job is not missed or repeated unnoticed. They identify a run by the
// key of its record, which is the job's key, "@" and the run's id.

import (
	"regexp"
	"strings"
	"sync"
	"time"
)

// leaderlessChecksMax is the number of checks in a row without a leader after which a waiting call logs a warning.
const leaderlessChecksMax = 30

// warnedRunsMax is the number of runs for which a client remembers that it has logged the server's warning.
const warnedRunsMax = 64

// warnedRuns is a ring of the record keys of the last runs that got a warning from the server.
type warnedRuns struct {
	mu      sync.Mutex
	records [warnedRunsMax]string
	// oldest is the index that is overwritten next.
	oldest int
}

// add remembers a record key, and reports whether it is new.
func (w *warnedRuns) add(record string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, warned := range w.records {
		if warned == record {
			return false
		}
	}
	w.records[w.oldest], w.oldest = record, (w.oldest+1)%warnedRunsMax
	return true
}

var plainShellWord = regexp.MustCompile(`^[\w./:@+-]+$`)

// warnWithoutLeader logs one warning if leaderlessChecksMax checks in a row find no leader. It checks at this interval,
// until done is closed. A check calls outage, which returns the reason why no leader takes the acquires, or nil.
func (c *Client) warnWithoutLeader(key string, interval time.Duration, done <-chan struct{}) {
	for checks := 0; sleep(interval, done, nil); {
		if err := c.backend.outage(); err == nil {
			checks = 0
		} else if checks++; checks == leaderlessChecksMax {
			c.log.Warn("ticketing: a job is still waiting for a leader", "key", key,
				"waited", leaderlessChecksMax*interval, "error", err)
			return
		}
	}
}

// logServerWarning logs the warning in the reply to a run's first step, the begin, if there is one. It does so once for
// each run.
func (c *Client) logServerWarning(run step, reply attributes) {
	if warning, found := reply.get("warning"); found && c.warnedRuns.add(recordKey(run)) {
		c.log.Warn("ticketing: a run is probably not what was meant", "record", recordKey(run), "warning", warning)
	}
}

// logSkip logs that a run was skipped. That is routine after a success, and deserves a warning otherwise.
func (c *Client) logSkip(run step, skipped OnceResult) {
	details := []any{"record", recordKey(run), "label", skipped.Label, "to_run_again", forgetCommand(run)}
	if skipped.outcome == RunOK {
		c.log.Debug("ticketing: skipped a run that is already recorded", details...)
	} else {
		c.log.Warn("ticketing: skipped a run that is recorded, but not as a success", details...)
	}
}

// logUnfinished warns that a run has begun, but that its outcome was not recorded. With AtMostOnce, the begin has
// already written a record that says "started".
func (c *Client) logUnfinished(begin step) {
	if begin.kind == stepBeginAtMostOnce {
		c.log.Warn("ticketing: a run ended without recording its outcome, and stays recorded as started",
			"record", recordKey(begin), "to_run_again", forgetCommand(begin))
	} else {
		c.log.Warn("ticketing: a run ended without a record, and may be repeated", "record", recordKey(begin))
	}
}

func recordKey(run step) string { return run.key + "@" + run.name }

// forgetCommand returns the shell command that deletes the run's record, so that the run can be repeated.
func forgetCommand(run step) string {
	return "ticketing once --forget --id " + shellWord(run.name) + " " + shellWord(run.key)
}

// shellWord quotes text for a shell, if that is necessary.
func shellWord(text string) string {
	if plainShellWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
