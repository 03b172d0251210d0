package weir.library.java.text;

import java.text.DecimalFormatSymbols;
import java.util.Locale;
import weir.library.Data;

/** Takes the symbols from a table. */
final class DecimalFormatSymbolsPatch {
    private Locale locale;

    public static DecimalFormatSymbols getInstance(Locale wanted) {
        return new DecimalFormatSymbols(wanted);
    }

    private void initialize(Locale wanted) {
        locale = wanted;
        var row = Data.Numbers.TABLE.get("symbols", wanted);
        var self = (DecimalFormatSymbols) (Object) this;
        self.setZeroDigit(row[0].charAt(0));
        self.setGroupingSeparator(row[1].charAt(0));
        self.setMonetaryGroupingSeparator(row[1].charAt(0));
        self.setDecimalSeparator(row[2].charAt(0));
        self.setMonetaryDecimalSeparator(row[2].charAt(0));
        self.setPerMill(row[3].charAt(0));
        self.setPercent(row[4].charAt(0));
        self.setMinusSign(row[5].charAt(0));
        self.setExponentSeparator(row[6]);
        self.setInfinity(row[7]);
        self.setNaN(row[8]);
        self.setDigit('#');
        self.setPatternSeparator(';');
    }
}
