/** The absolute path of the program `tenure`. */
export declare const path: string;
