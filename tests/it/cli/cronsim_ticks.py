"""Prints `ZONE|SCHEDULE|TICK TICK ...` with cronsim's ticks in one year, as Unix times."""

from datetime import datetime
from random import Random
from zoneinfo import ZoneInfo

from cronsim import CronSim

YEAR = 2028  # A leap year.

# Clocks change at night, at midnight, at a quarter to the hour, by two hours, and never.
ZONES = [
    "UTC",
    "Europe/Berlin",
    "Europe/London",
    "America/New_York",
    "America/St_Johns",
    "America/Santiago",
    "America/Havana",
    "Africa/Cairo",
    "Asia/Kathmandu",
    "Australia/Sydney",
    "Pacific/Chatham",
    "Antarctica/Troll",
]

# cronsim misplaces the ticks of a job that follows the clock if midnight is skipped, or if the
# clocks change within an hour. In Santiago it gives 01:00 on 3 September 2028 for `0 */12 * * 0`.
# For such jobs in these zones, cronsim supplies the local times and zoneinfo converts them.
CONVERTED_ZONES = {"America/Santiago", "America/Havana", "Pacific/Chatham"}

FIELDS = [
    ["0", "30", "59", "15,45", "*/30", "*/60", "10-50/40", "5/45"],
    ["0", "1", "2", "3", "23", "1-3", "2,14", "0-4/2", "*/12", "*/23"],
    ["*", "*", "*/2", "1", "29", "25-31", "1,15", "L"],
    ["*", "3,10", "mar-apr", "SEP-Nov", "*/3", "2-4,9"],
    ["*", "0", "7", "sun", "thu-sat", "*/6", "6-7", "0#1"],
]


def schedules() -> list[str]:
    chosen = {"30 1 * * *", "30 2 * * *", "0 0 * * *", "0 * * * *", "*/15 */2 * * 0", "0 0 29 2 *"}
    random = Random(1)
    while len(chosen) < 300:
        chosen.add(" ".join(random.choice(field) for field in FIELDS))
    return sorted(chosen)


def moments(local: datetime, zone: ZoneInfo) -> set[float]:
    """Returns the Unix times at which the clock shows `local`: none, one or two."""
    both = {local.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1)}
    return {it for it in both if datetime.fromtimestamp(it, zone).replace(tzinfo=None) == local}


def ticks(schedule: str, name: str) -> list[int]:
    """Returns those of the year, and the next two."""
    follows_clock = any(field.startswith("*") for field in schedule.split()[:2])
    converts = follows_clock and name in CONVERTED_ZONES
    zone, found, later = ZoneInfo(name), [], 0
    for tick in CronSim(schedule, datetime(YEAR, 1, 1, tzinfo=None if converts else zone)):
        times = moments(tick, zone) if converts else {tick.timestamp()}
        found.extend(map(int, times))
        later += len(times) if tick.year > YEAR else 0
        if later >= 2:
            break
    return sorted(found)


for schedule in schedules():
    for zone in ZONES:
        print(zone, schedule, " ".join(map(str, ticks(schedule, zone))), sep="|")
