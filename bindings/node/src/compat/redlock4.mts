/** The interface of redlock 4 for ES modules. */
import Redlock from "./redlock4.js";

export default Redlock;
