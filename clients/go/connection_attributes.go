package ticketing

// This file writes and reads attributes. An attribute is an optional name and value, sent as a frame of its own before
// the request or reply that it belongs to. A flag is an attribute without a value. A reply has attributes only if its
// request had one.

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	// attributesBytesMax is the protocol's limit for all attributes of one frame.
	attributesBytesMax = 1024
	// timeMax is the last second of the year 9999. No number in an attribute is larger.
	timeMax = 253_402_300_799
	// detailsFlag only asks for the attributes of the reply. Any other attribute has that effect too.
	detailsFlag attributes = "+details\n"
	// retryFlag is for the last step of a failed run of Once. That step then writes no record, so that the next caller
	// repeats the run.
	retryFlag attributes = "+retry\n"
	// peekFlag is for the first step of a run. That step then only asks whether the run has a record, and does not
	// begin it.
	peekFlag attributes = "+peek\n"
)

// attributes are those of one request or reply, as they are sent: "+name value\n" for each.
type attributes string

// attribute encodes one attribute. Concatenate the results to send several.
func attribute(name string, value any) attributes {
	return attributes(fmt.Sprintf("+%s %v\n", name, value))
}

func (a attributes) get(name string) (value string, found bool) {
	for _, frame := range strings.Split(string(a), "\n") {
		if first, value, _ := strings.Cut(frame, " "); first == "+"+name {
			return value, true
		}
	}
	return "", false
}

// number returns the value of a numeric attribute. A value that is malformed or out of range counts as absent.
func (a attributes) number(name string) (value int64, found bool) {
	text, _ := a.get(name)
	if value, err := strconv.ParseInt(text, 10, 64); err == nil && value >= 0 && value <= timeMax {
		return value, true
	}
	return 0, false
}

func (a attributes) outcome() RunOutcome {
	outcome, _ := a.get("outcome")
	return RunOutcome(outcome)
}

// refusal returns the error for a refusal whose attributes name a cause, even one that this client does not know.
// Without that attribute it returns nil.
func (a attributes) refusal() error {
	cause, isNamed := a.get("cause")
	message, _ := a.get("message")
	switch {
	case !isNamed:
		return nil
	case cause == "bad_attribute":
		return invalid("%s", message)
	}
	return &subError{ErrUnsupported, fmt.Sprintf("the server refused the request (%s): %s", cause, message)}
}

// A slot is the number of a permit among the holders of a key. The zero value means that the server has reported none.
type slot struct {
	number  uint16
	isKnown bool
}

// get returns -1 for an unknown slot, so that a caller who ignores ok does not use another holder's resource.
func (s slot) get() (number int, ok bool) {
	if !s.isKnown {
		return -1, false
	}
	return int(s.number), true
}

// askForSlot returns the attribute that makes a grant report its slot. An exclusive lock needs none, because its slot
// is always 0.
func askForSlot(limit uint16) attributes {
	if limit == 1 {
		return ""
	}
	return detailsFlag
}

// slot reads the slot from a reply. limit is the number of holders that the request accepted: 1 for an exclusive lock,
// and 0 in a renewal by name, which does not know the limit.
func (a attributes) slot(limit uint16) slot {
	if limit == 1 {
		return slot{isKnown: true}
	}
	number, found := a.number("slot")
	return slot{uint16(number), found && number < holdersMax}
}
