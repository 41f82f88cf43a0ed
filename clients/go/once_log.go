package ticketing

// What Once logs, so that a job is not missed or repeated unnoticed.

import (
	"regexp"
	"strings"
	"sync"
	"time"
)

// leaderlessChecksMax is the number of checks in a row without a leader after which a waiting call logs a warning.
const leaderlessChecksMax = 30

// warnedRunsMax is the number of runs whose warnings a client does not repeat.
const warnedRunsMax = 64

// warnedRuns has the record keys of the last runs that got a warning from the server.
type warnedRuns struct {
	mu      sync.Mutex
	records [warnedRunsMax]string
	oldest  int
}

// add reports whether the record is new.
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

// warnWithoutLeader checks for a leader at this interval, until done is closed or it has logged its one warning.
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

func (c *Client) logServerWarning(run step, reply attributes) {
	if warning, found := reply.get("warning"); found && c.warnedRuns.add(recordKey(run)) {
		c.log.Warn("ticketing: a run is probably not what was meant", "record", recordKey(run), "warning", warning)
	}
}

func (c *Client) logSkip(run step, skipped OnceResult) {
	details := []any{"record", recordKey(run), "label", skipped.Label, "to_run_again", forgetCommand(run)}
	if skipped.outcome == RunOK {
		c.log.Debug("ticketing: skipped a run that is already recorded", details...)
	} else {
		c.log.Warn("ticketing: skipped a run that is recorded, but not as a success", details...)
	}
}

func (c *Client) logUnfinished(begin step) {
	if begin.kind == stepBeginAtMostOnce {
		c.log.Warn("ticketing: a run ended without recording its outcome, and stays recorded as started",
			"record", recordKey(begin), "to_run_again", forgetCommand(begin))
	} else {
		c.log.Warn("ticketing: a run ended without a record, and may be repeated", "record", recordKey(begin))
	}
}

func recordKey(run step) string { return run.key + "@" + run.name }

func forgetCommand(run step) string {
	return "ticketing once --forget --id " + shellWord(run.name) + " " + shellWord(run.key)
}

func shellWord(text string) string {
	if plainShellWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
