/** Runs all tests: `node dist/test/all.js`. */

import "./acquire-state.test.js";
import "./arguments.test.js";
import "./backlog.test.js";
import "./blocks.test.js";
import "./by-name.test.js";
import "./claims.test.js";
import "./client.test.js";
import "./dead-connection.test.js";
import "./dispatcher.test.js";
import "./endings.test.js";
import "./imports.test.js";
import "./input.test.js";
import "./ipv6.test.js";
import "./jobs.test.js";
import "./levels.test.js";
import "./max-hold.test.js";
import "./memory.test.js";
import "./null.test.js";
import "./once.test.js";
import "./outages.test.js";
import "./protocol.test.js";
import "./random.test.js";
import "./remedies.test.js";
import "./routes.test.js";
import "./runtime.test.js";
import "./settings.test.js";
